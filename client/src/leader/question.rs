//! Asks one address who leads, and learns from the response: the cluster, its members, and the path to them.

use std::time::Duration;

use libprocess::{Request, Response};
use seams::Peek;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use super::address_book::{Contact, Description};
use super::{ASK_TIMEOUT, LeaderFinder, Named};
use crate::cluster::Path;
use crate::http::{Http, HttpError, redirect_target};
use crate::membership::{Member, Origin, Statement, Stranger};

/// The Raft term in which the named master leads; Apache Mesos does not say it.
const TERM: &str = "mesoraft-term";
/// How the answering master describes itself; Apache Mesos does not.
const MASTER: &str = "mesoraft-master";
/// How long the answer to a cancelled question is still awaited, to keep its connection.
const CANCELLED_ASK_TIMEOUT: Duration = Duration::from_secs(2);
/// The two parts of a [`Statement`].
const LINEAGE: &str = "mesoraft-lineage";
const MEMBERS: &str = "mesoraft-members";
/// How much slower than a gateway the direct path may respond. Behind a firewall, each command waits this long once.
const DIRECT_PATH_GRACE: Duration = Duration::from_millis(300);
/// Between two tests of the direct path while a gateway is in use.
const DIRECT_PATH_RETRY: Duration = Duration::from_secs(30);

fn statement(response: &Response) -> Statement {
    let header = |name| response.headers.get(name).unwrap_or_default();
    let mut statement = Statement::parse(header(LINEAGE), header(MEMBERS));
    statement.responder = Member::parse(header(MASTER));
    statement
}

impl LeaderFinder {
    /// Errors: why `endpoint` names no leader of this cluster.
    pub(super) async fn redirect(&self, endpoint: &str, request: Request, limit: Duration) -> Result<Named, String> {
        let began = Instant::now();
        let fail = |contact, reason: &str| {
            self.book().note(endpoint, contact, None);
            reason.to_owned()
        };
        let response = match timeout(limit, exchange(self.http.clone(), endpoint, request)).await {
            Ok(Ok(response)) if response.status == 426 => Err("speaks TLS only".to_owned()),
            // Its last part: the address is said by the caller.
            Ok(response) => {
                response.map_err(|error| error.to_string().rsplit(": ").next().unwrap_or_default().to_owned())
            }
            Err(_) => Err("no response".to_owned()),
        };
        let response = response.map_err(|reason| fail(Contact::Failed, &reason))?;
        let Some(leader) = redirect_target(&response).map(|target| target.address) else {
            return Err(fail(
                Contact::Leaderless,
                &format!("reports no leader ({})", response.status),
            ));
        };
        let (statement, origin) = (statement(&response), self.book().origin(endpoint));
        let can_forward = !statement.is_empty();
        let accepted = self.masters.cluster.accept(statement, endpoint, origin);
        accepted.map_err(|stranger| match stranger {
            Stranger::Restore { .. } => fail(Contact::Restore, &stranger.to_string()),
            _ => fail(Contact::OtherCluster, &stranger.to_string()),
        })?;

        let description = response.headers.get(MASTER).and_then(Description::parse);
        let responder = description.as_ref().map(|it| it.member.clone());
        self.learn(&leader);
        self.book().note(endpoint, Contact::Responded, description);
        self.declare_names(responder.as_ref());
        if let Some(responder) = responder.filter(|_| can_forward && self.book().is_configured(endpoint)) {
            self.choose_path(endpoint, &responder, &leader, began.elapsed()).await;
        }
        let term = response.headers.get(TERM).and_then(|term| term.parse().ok());
        Ok(Named { address: leader, term })
    }

    /// The names come from a verified master, so they can stand in for the addresses that certificates lack.
    pub(super) fn declare_names(&self, responder: Option<&Member>) {
        for member in self.masters.cluster.membership.peek().voters().chain(responder) {
            self.seams
                .network
                .set_peer_name(&member.address.to_string(), member.hostname());
        }
    }

    /// `responder` is alive, so if it does not respond at its own address too, `endpoint` is a gateway.
    async fn choose_path(&self, endpoint: &str, responder: &Member, leader: &str, response_time: Duration) {
        let cluster = &self.masters.cluster;
        let recent_test = match *cluster.path() {
            // A link cannot be forwarded.
            _ if self.is_for_links => return,
            Path::Direct => return,
            Path::Gateway { tested, .. } if tested.elapsed() < DIRECT_PATH_RETRY => Some(tested),
            _ => None,
        };
        let limit = DIRECT_PATH_GRACE + (2 * response_time).min(ASK_TIMEOUT);
        let is_direct = (responder.is_at(endpoint) && cluster.gateway_to(endpoint).is_none())
            || (recent_test.is_none() && self.responds_directly(responder, limit).await);
        let mut path = cluster.path();
        if is_direct {
            *path = Path::Direct;
        } else if !matches!(*path, Path::Direct) && !responder.is_at(endpoint) {
            *path = Path::Gateway {
                address: endpoint.to_owned(),
                leader: leader.to_owned(),
                tested: recent_test.unwrap_or_else(Instant::now),
            };
        }
    }

    /// On this side of a tunnel, another cluster may have the same addresses.
    async fn responds_directly(&self, member: &Member, limit: Duration) -> bool {
        let response = timeout(
            limit,
            exchange(self.http.direct(), &member.name, Request::get("/redirect")),
        )
        .await;
        let Ok(Ok(response)) = response else { return false };
        self.masters
            .cluster
            .accept(statement(&response), &member.name, Origin::Remembered)
            .is_ok()
    }
}

/// Sends a question. A search ends with its first answer, and cancelling the other requests would close their connections
/// just when the one to the new leader is needed; so they go on for a moment.
async fn exchange(http: Http, master: &str, request: Request) -> Result<Response, HttpError> {
    let (mut sender, answer) = oneshot::channel();
    let master = master.to_owned();
    seams::spawn(async move {
        let answered = async {
            let mut response = http.send(&master, request).await?;
            // Only a connection whose body was read is used again, and a long election is answered with a text.
            while response.body.chunk().await?.is_some() {}
            Ok(response)
        };
        let cancelled = async {
            sender.closed().await;
            sleep(CANCELLED_ASK_TIMEOUT).await;
        };
        tokio::select! {
            biased;
            response = answered => drop(sender.send(response)),
            () = cancelled => {}
        }
    });
    answer.await.map_err(|error| HttpError::Lost(error.to_string()))?
}
