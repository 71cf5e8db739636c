//! A leader that may have been deposed without noticing: it holds back what the log applies until it knows.

use master_core::fixture::Fixture;
use replicated_log::LogPosition;
use tokio::time::timeout;

use super::*;
use crate::leadership::fixture::{Led, Listening, PATIENCE, TERM, master_among, status_update};

/// An actor that leads `TERM`, and has heard of no quorum for longer than an election takes.
struct Doubting {
    master: crate::Master,
    state: State,
    retired: Retired,
    /// What the log says of itself.
    raft: watch::Sender<Status>,
    status: watch::Receiver<Status>,
    /// Applied now, proposed by somebody else, nobody knows when.
    batch: Batch,
}

impl Doubting {
    async fn among(voters: u64) -> Doubting {
        let master = master_among(voters, crate::MasterConfig::default()).await;
        let Led { leadership, log } = Led::new(master.context(), Fixture::new());
        let batch = Batch {
            registry: log.registry,
            upto: LogPosition { term: TERM, index: 9 },
            commands: Vec::new(),
        };
        let election = master.context().config.raft_election_max;
        tokio::time::sleep(election + Duration::from_millis(1)).await;
        assert!(leadership.may_have_ended(&batch, Instant::now()));
        let leads = Status {
            term: TERM,
            role: Role::Leader,
            ..Status::default()
        };
        let (raft, status) = watch::channel(leads);
        Doubting {
            master,
            state: State::Leading(Box::new(leadership)),
            retired: Retired::default(),
            raft,
            status,
            batch,
        }
    }

    /// Whether the actor goes on, once it knows; `None` if it does not know within `patience`.
    async fn dispel(&mut self, patience: Duration) -> Option<bool> {
        let context = Arc::clone(self.master.context());
        let dispelled = dispel_doubt(
            &context,
            &mut self.state,
            &mut self.retired,
            &mut self.status,
            &self.batch,
        );
        timeout(patience, dispelled).await.ok()
    }
}

#[tokio::test]
async fn a_leader_that_a_quorum_still_follows_goes_on_and_does_not_ask_again() {
    let mut actor = Doubting::among(1).await;
    assert_eq!(actor.dispel(PATIENCE).await, Some(true));
    let State::Leading(leadership) = &actor.state else {
        panic!("it still leads: {:?}", actor.state);
    };
    assert!(!leadership.may_have_ended(&actor.batch, Instant::now()));
    actor.master.shutdown(false).await;
}

#[tokio::test]
async fn a_leader_without_a_quorum_waits_until_it_is_deposed() {
    let mut actor = Doubting::among(2).await;
    let election = actor.master.context().config.raft_election_max;
    assert_eq!(actor.dispel(election).await, None, "nobody has confirmed anything");
    assert!(matches!(actor.state, State::Leading(_)));

    let another_leads = Status {
        term: TERM + 1,
        role: Role::Follower,
        ..Status::default()
    };
    actor.raft.send(another_leads).unwrap();
    assert_eq!(actor.dispel(PATIENCE).await, Some(true));
    assert!(matches!(actor.state, State::Following), "{:?}", actor.state);

    actor.master.shutdown(false).await;
}

#[tokio::test]
async fn a_leader_in_doubt_stops_with_its_log() {
    let mut actor = Doubting::among(2).await;
    drop(std::mem::replace(&mut actor.raft, watch::channel(Status::default()).0));
    assert_eq!(actor.dispel(PATIENCE).await, Some(false));
    actor.master.shutdown(false).await;
}

#[tokio::test]
async fn a_leadership_that_the_log_has_refused_still_takes_messages() {
    let mut agent = Listening::start().await;
    let master = master_among(2, crate::MasterConfig::default()).await;
    let Led { mut leadership, .. } = Led::new(master.context(), Fixture::new());
    let id = ProposalId { term: TERM, number: 1 };
    leadership.completion(Completion::Failed(id, ProposeError::NotLeader { leader: None }));
    assert!(!leadership.is_accepting());
    let mut state = State::Leading(Box::new(leadership));
    turn::handle(&mut state, Input::Message(status_update(&"a".into(), &agent.pid), None));
    assert!(!agent.ping().await, "an unknown agent is asked to reregister");
    master.shutdown(false).await;
}
