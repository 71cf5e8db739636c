//! Forwards a request to the master that its client names, because the client reaches only a load balancer or a tunnel.
//!
//! That master treats the request as if it had come directly, so the client handles redirects and failovers as usual.

use libprocess::{HttpClient, HttpRequest, HttpResponse};
use seams::Peek;

use super::proxy::{FORWARD_TO, answer, outbound};
use crate::actor::Context;
use crate::actor::leader::LeaderView;
use crate::leadership::{unavailable, unknown_outcome};

/// The `host:port` that the request is meant for, unless that is this master.
pub(crate) fn target<'r>(context: &Context, request: &'r HttpRequest) -> Option<&'r str> {
    let (target, own) = (request.headers.get(FORWARD_TO)?, context.pid.address);
    let is_own = target.parse() == Ok(own) || target == format!("{}:{}", context.hostname, own.port());
    (!is_own).then_some(target)
}

/// Waits for as long as the client does.
pub(crate) async fn forward(
    context: &Context,
    client: &HttpClient,
    target: &str,
    request: &HttpRequest,
) -> HttpResponse {
    let leads = matches!(&*context.leader.peek(), LeaderView::Elsewhere { address, .. } if address == target);
    if !leads && !context.service.members.contains(target) {
        return unavailable("the request is not for a voter of this cluster");
    }
    send(client, target, request).await
}

/// [`forward`] to any member.
pub(crate) async fn send(client: &HttpClient, target: &str, request: &HttpRequest) -> HttpResponse {
    let exchange = async {
        let response = client.request(target, outbound(request)).await?;
        answer(response, request.method == "HEAD", std::future::pending()).await
    };
    tokio::select! {
        biased;
        outcome = exchange => match outcome {
            Ok(response) => response,
            Err(error) if error.was_not_sent() => unavailable(&error.to_string()),
            Err(error) => {
                tracing::debug!(%error, "a master did not respond to a forwarded request");
                unknown_outcome()
            }
        },
        () = request.closed.closed() => unknown_outcome(),
    }
}
