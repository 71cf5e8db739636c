//! The released configuration and `start` functions.

use replicated_log::{Config, ReplicatedLog, Role};
use seams::{Peek, Seams};

use crate::support::{Recorder, command, free_address, wait_for};

#[tokio::test(flavor = "multi_thread")]
async fn the_released_functions_start_a_voter_and_a_learner() {
    let mut first = Config::new(1, "test", free_address());
    assert!(first.validate().unwrap_err().to_string().contains("initial_members"));
    first.initial_members.insert(1, first.advertise.clone());
    let mut second = Config::new(2, "test", free_address());
    second.join = vec![first.advertise.clone()];

    let voter = ReplicatedLog::start(first, Seams::real(), Recorder::default());
    let voter = voter.await.unwrap();
    wait_for(&voter, "it leads", |status| status.is_leader()).await;
    let learner = ReplicatedLog::start_as_learner(second, Seams::real(), Recorder::default());
    let learner = learner.await.unwrap();
    wait_for(&voter, "it has a learner", |status| status.learners.contains_key(&2)).await;
    let position = voter.propose(command("one")).await.unwrap().position;
    wait_for(&learner, "it has caught up", |status| status.applied >= Some(position)).await;
    assert_eq!(learner.status().peek().role, Role::Learner);
    learner.shutdown(false).await;
    voter.shutdown(false).await;
}
