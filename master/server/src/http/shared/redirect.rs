//! 307 to the leader: by every follower for every route, and by everybody on `/redirect`.

use std::time::Duration;

use libprocess::{HttpRequest, HttpResponse};

use crate::actor::leader::LeaderView;
use crate::actor::{Context, leader};

/// `307` to the same path on the leader; protocol-relative and with an explicit port, as clients expect it.
pub(crate) fn to(address: &str, path: &str, query: Option<&str>) -> HttpResponse {
    let query = query.map_or_else(String::new, |query| format!("?{query}"));
    HttpResponse::redirect(format!("//{address}{path}{query}"))
}

/// Of the answer to `/redirect`: the Raft term in which the named master leads. Of two masters that are named, the one with the
/// greater term leads. Apache Mesos has no such field.
const TERM: &str = "Mesoraft-Term";

/// Of the same answer: the master that gives it, as `host:port ip:port`. The first is what redirects name when it leads, the second
/// the address in its pid. Our agents and clients connect there in advance. The word `digests` follows: it accepts a
/// [`TaskDigest`](master_core::decide::TaskDigest). So does `tickets`, if it can check
/// [those](credentials::tickets).
const MASTER: &str = "Mesoraft-Master";

/// Of the same answer: the id of the cluster, and after a restore also that of the cluster in the backup.
const LINEAGE: &str = "Mesoraft-Lineage";

/// Of the same answer: see [`MemberAddresses::header`](crate::replication::member_addresses::MemberAddresses::header).
const MEMBERS: &str = "Mesoraft-Members";

/// Of the request: the leader that the client has just lost, as `host:port`. Clients notice a death before followers have acted on it.
const LOST: &str = "mesoraft-lost";

/// How long a follower waits for another leader before it names the lost one: longer than a takeover needs to begin.
const LOST_PATIENCE: Duration = Duration::from_millis(100);

/// Of the request: the term of the leader that the client follows. The response waits for the next leader (a long poll).
const WATCH: &str = "mesoraft-watch";
/// Shorter than the clients' timeout, after which they turn to another master.
const WATCH_TIME: Duration = Duration::from_secs(1);

const PATH: &str = "/master/redirect";

/// `/redirect`: where the leader is, also when it is this replica. A relay poses as the leader.
pub(crate) async fn redirect(context: &Context, path: &str, request: &HttpRequest) -> HttpResponse {
    let own = format!("{}:{}", context.hostname, context.pid.address.port());
    if path == PATH && crate::relay::keeps_client(&context.config, request) {
        return HttpResponse::redirect(format!("//{own}"));
    }
    let mut leader = context.leader.subscribe();
    if let Some(lost) = request.headers.get(LOST) {
        let is_other = |view: &LeaderView| !matches!(view, LeaderView::Elsewhere { address, .. } if address == lost);
        // Either way the answer is what is known then.
        drop(tokio::time::timeout(LOST_PATIENCE, leader.wait_for(is_other)).await);
    }
    if let Some(followed) = request.headers.get(WATCH).and_then(|term| term.parse::<u64>().ok()) {
        let is_other = |view: &LeaderView| !matches!(view, LeaderView::Elsewhere { term, .. } if *term == followed);
        let changed = tokio::time::timeout(WATCH_TIME, leader.wait_for(is_other));
        Box::pin(context.stopping.run_until_cancelled(changed)).await;
    }
    let view = leader::heard(context).await;
    let (address, term) = match view {
        LeaderView::Unknown => return HttpResponse::text(503, "No leader elected"),
        // The one route that takes no rest, not even a slash.
        _ if path != PATH => return HttpResponse::status(404),
        LeaderView::Elsewhere { address, term } => (address, term),
        LeaderView::Here { term } => (own.clone(), term),
    };
    let tickets = if crate::leadership::peers::tickets::are_used(context) {
        " tickets"
    } else {
        ""
    };
    let lineage = Vec::from_iter(context.published.load().registry.lineage());
    HttpResponse::redirect(format!("//{address}"))
        .header(LINEAGE, lineage.join(" "))
        .header(MEMBERS, context.service.members.header())
        .header(TERM, term.to_string())
        .header(MASTER, format!("{own} {} digests{tickets}", context.pid.address))
}
