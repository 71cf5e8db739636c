//! Who leads: follows the masters and tells the agent of every (possibly) new leader.
//!
//! A leader is told anew also when it is the same one again after a suspicion: it may have been restarted. Must never
//! decide whether to register; that is `registration.rs`.

use std::net::SocketAddrV4;
use std::time::Duration;

use client::{Encoding, LeaderChanges, LeaderFinder, MasterList, Operator};
use libprocess::Upid;
use master_common::TaskDigest;
use seams::Seams;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout_at};

/// Timeout of asking a leader for its pid: at first, and at most. No other leader is noticed meanwhile, so it is short, and
/// doubles whenever it expires.
const GET_MASTER_TIMEOUT_MIN: Duration = Duration::from_secs(2);
const GET_MASTER_TIMEOUT_MAX: Duration = Duration::from_secs(16);

/// Pause before a leader that does not describe itself is looked for again.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// A leading master.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Leader {
    /// The sender of every message that counts.
    pub(crate) pid: Upid,
    /// Its `host:port`, for suspicions.
    pub(crate) address: String,
    /// How many more attempts to reregister may carry a digest in place of the running tasks.
    pub(crate) digest_attempts: u32,
    pub(crate) accepts_tickets: bool,
    /// It has called this agent, and so is ready for it.
    pub(crate) has_called: bool,
}

/// What the actor knows of a failover. The first two name a master that is asked alone whether it leads.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Hint {
    /// It has called. If it does not lead, all are asked.
    Call(SocketAddrV4),
    /// The link to it has broken. If it does not lead, the agent waits for a call.
    Retry(SocketAddrV4),
    /// A call is likely until then. A poll during the election would bring the agent back before its turn.
    Wait(Instant),
}

/// The actor's end of [`follow`].
#[derive(Clone, Debug)]
pub(crate) struct Detection {
    pub(crate) finder: LeaderFinder,
    /// Takes the `host:port` of the present leader.
    pub(crate) suspicion: mpsc::Sender<String>,
    pub(crate) hints: mpsc::Sender<Hint>,
}

/// The other end of a [`Detection`].
type Signs = (mpsc::Receiver<String>, mpsc::Receiver<Hint>);

impl Detection {
    /// So many suspicions and hints may wait.
    pub(crate) fn new(finder: LeaderFinder, capacity: usize) -> (Detection, Signs) {
        let ((suspicion, suspicions), (hints, hinted)) = (mpsc::channel(capacity), mpsc::channel(capacity));
        let detection = Detection {
            finder,
            suspicion,
            hints,
        };
        (detection, (suspicions, hinted))
    }
}

/// Returns the next leader's `host:port`, and whether it has called.
async fn next_leader(
    changes: &mut LeaderChanges,
    suspicions: &mut mpsc::Receiver<String>,
    hints: &mut mpsc::Receiver<Hint>,
) -> (String, bool) {
    // The master that is being asked, and whether it has called.
    let (mut asked, mut quiet_until) = (None, None);
    loop {
        let step = async {
            if let Some((master, has_called)) = asked {
                match changes.follow_if_leading(master).await {
                    Some(address) => return Some((address, has_called)),
                    None if has_called => changes.suspect(),
                    None => return None,
                }
            } else if let Some(until) = quiet_until
                && timeout_at(until, suspicions.recv()).await.is_ok()
            {
                changes.suspect();
            }
            Some((changes.next(suspicions).await, false))
        };
        // Another caller takes over, because the first one may have died.
        let news = async {
            while let Some(hint) = hints.recv().await {
                match (hint, asked) {
                    (Hint::Call(caller), _) if asked != Some((caller, true)) => return Some(hint),
                    (_, None) => return Some(hint),
                    _ => {}
                }
            }
            None
        };
        let hint = tokio::select! {
            biased;
            found = step => match found {
                Some(found) => return found,
                None => None,
            },
            Some(hint) = news => Some(hint),
        };
        match hint {
            Some(Hint::Call(master)) => asked = Some((master, true)),
            Some(Hint::Retry(master)) => asked = Some((master, false)),
            Some(Hint::Wait(until)) => quiet_until = Some(until),
            None => asked = None,
        }
    }
}

/// Runs until nobody listens.
pub(crate) async fn follow(
    Detection { finder, suspicion, .. }: Detection,
    seams: Seams,
    (mut suspicions, mut hints): Signs,
    leaders: mpsc::Sender<Leader>,
) {
    let mut changes = finder.changes();
    let mut limit = GET_MASTER_TIMEOUT_MIN;
    loop {
        let (address, has_called) = next_leader(&mut changes, &mut suspicions, &mut hints).await;
        let asked_at = Instant::now();
        match pid_of(&address, limit, &finder, &seams).await {
            Some(pid) => {
                limit = GET_MASTER_TIMEOUT_MIN;
                let digest_attempts = if finder.accepts_digests(&address) {
                    TaskDigest::ATTEMPTS
                } else {
                    0
                };
                if leaders
                    .send(Leader {
                        pid,
                        accepts_tickets: finder.accepts_tickets(&address),
                        address,
                        digest_attempts,
                        has_called,
                    })
                    .await
                    .is_err()
                {
                    return;
                }
            }
            None => {
                if asked_at.elapsed() >= limit {
                    limit = (limit * 2).min(GET_MASTER_TIMEOUT_MAX);
                }
                sleep(RETRY_PAUSE).await;
                if suspicion.try_send(address).is_err() {
                    tracing::debug!("leader detection is already pending");
                }
            }
        }
    }
}

/// The pid a master gives itself. Its address alone decides when that is known: masters listen as `master` on
/// the address they announce, and the question would cost a round trip in the middle of a failover.
async fn pid_of(address: &str, limit: Duration, finder: &LeaderFinder, seams: &Seams) -> Option<Upid> {
    if let Some(address) = finder.pid_address(address) {
        return Some(Upid::new("master", address));
    }
    let masters: MasterList = address.parse().ok()?;
    let operator = Operator::new(&masters, Encoding::Protobuf, seams.clone()).with_limit(limit);
    Upid::parse(&operator.get_master().await.ok()?.pid?)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures_util::future::BoxFuture;
    use libprocess::{HttpRequest, HttpResponse, Limits, Message, Server, Service};
    use prost::Message as _;
    use proto::v1::MasterInfo;
    use proto::v1::master::{Response, response};

    use super::*;

    /// A leader that is known by a host name, and takes 1.5 s for each response.
    struct DistantLeader;

    impl Service for DistantLeader {
        fn knows_actor(&self, _id: &str) -> bool {
            false
        }

        fn deliver(&self, _message: Message) -> BoxFuture<'_, ()> {
            Box::pin(async {})
        }

        fn handle(&self, request: HttpRequest) -> BoxFuture<'_, HttpResponse> {
            Box::pin(async move {
                sleep(Duration::from_millis(1500)).await;
                if request.path == "/redirect" {
                    return HttpResponse::redirect("//host:5050");
                }
                let master_info = Some(MasterInfo {
                    pid: Some("master@10.0.0.1:5050".to_owned()),
                    ..MasterInfo::default()
                });
                let response = Response {
                    get_master: Some(response::GetMaster {
                        master_info,
                        ..Default::default()
                    }),
                    ..Response::default()
                };
                HttpResponse::ok("application/x-protobuf", response.encode_to_vec())
            })
        }
    }

    #[test]
    fn a_distant_leader_with_a_host_name_is_found() -> turmoil::Result {
        let mut simulation = turmoil::Builder::new()
            .simulation_duration(Duration::from_secs(30))
            .build();
        simulation.client("host", async {
            let (seams, listen) = (sim_host::seams(1), "0.0.0.0:5050".parse()?);
            let _server = Server::start(seams.clone(), listen, Limits::default(), Arc::new(DistantLeader)).await?;
            let (found, mut leaders) = mpsc::channel(1);
            let finder = LeaderFinder::new(&"host:5050".parse()?, seams.clone()).for_links(1);
            let (detection, signs) = Detection::new(finder, 1);
            tokio::spawn(follow(detection, seams, signs, found));
            assert_eq!(leaders.recv().await.unwrap().pid.to_string(), "master@10.0.0.1:5050");
            Ok(())
        });
        simulation.run()
    }
}
