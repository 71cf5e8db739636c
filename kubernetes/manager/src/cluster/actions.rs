//! Performs the planner's actions. A failed one becomes a line of the status, and the next plan decides whether to retry it.

use anyhow::{Context, Result};
use enrollment::Call;
use kubernetes_api::Wait;
use proto::v1::Filters;

use super::settings::settings;
use super::subscription::Failure;
use super::task::{Blueprint, inspector};
use super::{Driver, accepted};
use crate::component::protocol::Order;
use crate::fleet::{Fleet, is_reserved_for};
use crate::plan::Action;
use crate::plan::observed::Observed;
use crate::record::Record;
use crate::state::{Component, Member};

pub(super) struct Performer<'a> {
    pub(super) driver: &'a Driver,
    pub(super) record: &'a Record,
    pub(super) fleet: &'a Fleet<'a>,
    pub(super) observed: &'a Observed,
}

impl Performer<'_> {
    fn blueprint<'b>(&'b self, member: &'b Member, component: Component) -> Blueprint<'b> {
        Blueprint {
            config: &self.driver.shared.config,
            record: self.record,
            member,
            component,
        }
    }

    fn subject(&self, action: &Action) -> String {
        let host = |id: &str| self.observed.hostname(id).to_owned();
        match action {
            Action::Reserve(agent) => format!("the reservation on {}", host(agent)),
            Action::Release(agent) => format!("the release of the reservation on {}", host(agent)),
            Action::Trim(agent) => format!("a smaller reservation on {}", host(agent)),
            Action::ResizeVolume(member) => format!("the new size of the volume on {}", member.hostname),
            Action::Compact(_) => "a compaction of etcd".to_owned(),
            Action::Defragment(ip) => format!("the defragmentation of etcd at {ip}"),
            Action::ClearSpaceAlarm => "the end of etcd's space alarm".to_owned(),
            Action::Launch(member, component) | Action::Configure(member, component) => {
                format!("the start of {component} on {}", member.hostname)
            }
            Action::Stop { task, .. } => format!("the shutdown of task {task}"),
            Action::Hold { task, .. } => format!("a longer grace period for task {task}"),
            Action::Inspect(agent) => format!("a task that reads the volume on {}", host(agent)),
            Action::Fetch { agent, .. } | Action::Store { agent, .. } => {
                format!("the copy of the record on {}", host(agent))
            }
            Action::AddLearner(address) => format!("a new etcd member at {}", address.ip),
            Action::UpdatePeer(id, address) => format!("the address {} for etcd member {id:x}", address.ip),
            Action::Promote(id) => format!("the promotion of etcd member {id:x}"),
            Action::Remove(id) => format!("the removal of etcd member {id:x}"),
            Action::TearDownNodes => "the teardown of the nodes' framework".to_owned(),
            Action::Forget => "the teardown of the control plane's framework".to_owned(),
        }
    }

    /// Returns the failures. `repeated` are the previous plan's actions, which are not logged again.
    pub(super) async fn perform_all(&self, actions: &[Action], repeated: &[Action]) -> Vec<Wait> {
        let (mut failures, mut launches) = (Vec::new(), actions.to_vec());
        for action in actions {
            if *action == Action::Forget && !failures.is_empty() {
                break;
            }
            if !repeated.contains(action) && !matches!(action, Action::Configure(..) | Action::Store { .. }) {
                tracing::info!("requesting {}", self.subject(action));
            }
            match (self.perform(action).await, action) {
                (Err(error), _) => failures.push(Wait::new(self.subject(action), format!("{error:#}"))),
                // The offers describe the old volume. If it cannot be resized, etcd starts with that.
                (Ok(()), Action::ResizeVolume(resized)) => {
                    launches.retain(|it| !matches!(it, Action::Launch(member, _) if member.id == resized.id));
                }
                (Ok(()), _) => {}
            }
        }
        if let Err(error) = self.launch(&launches).await {
            failures.push(Wait::new("the launch of tasks", format!("{error:#}")));
        }
        failures
    }

    async fn send(&self, agent: &str, task: &str, data: Vec<u8>) -> Result<()> {
        let scheduler = &self.driver.subscription.scheduler;
        accepted(scheduler.message(agent.into(), task.into(), data.into()).await)
    }

    async fn perform(&self, action: &Action) -> Result<()> {
        let (Driver { etcd, shared, .. }, scheduler) = (self.driver, &self.driver.subscription.scheduler);
        let membership = || self.observed.etcd.as_ref().context("etcd has no quorum");
        match action {
            Action::Reserve(agent) => {
                let principal = shared.config.masters.credential().map(|it| it.principal.clone());
                self.fleet.reserve(agent, principal).await
            }
            Action::Release(agent) => self.fleet.release(agent).await,
            Action::Trim(agent) => self.fleet.trim(agent).await,
            Action::ResizeVolume(member) => self.fleet.resize_volume(&member.agent, member.size.disk_mb).await,
            // The launches on an agent share its offers.
            Action::Launch(..) | Action::Inspect(_) => Ok(()),
            Action::Fetch { agent, task } => self.send(agent, task, serde_json::to_vec(&Order::Fetch)?).await,
            Action::Hold { agent, task } => self.send(agent, task, serde_json::to_vec(&Order::Hold)?).await,
            Action::Store { agent, task } => {
                let order = Order::Store(self.record.copy(&shared.keys)?);
                self.send(agent, task, serde_json::to_vec(&order)?).await
            }
            Action::Configure(member, component) => {
                let task = &self.observed.task(member, *component).context("the task has ended")?.id;
                let mut settings = settings(&self.blueprint(member, *component), task, self.observed.etcd.as_ref())?;
                if *component == Component::Framework && shared.config.masters.has_issued_credential() {
                    let files = self.driver.delegate(self.record).await?.files();
                    settings
                        .files
                        .extend(files.into_iter().map(|(name, text)| (format!("identity/{name}"), text)));
                }
                self.send(&member.agent, task, serde_json::to_vec(&settings)?).await
            }
            Action::Stop { agent, task } => {
                accepted(scheduler.shutdown(task.as_str().into(), agent.as_str().into()).await)
            }
            Action::AddLearner(address) => etcd.add_learner(membership()?, *address).await,
            Action::UpdatePeer(id, address) => etcd.update_peer(membership()?, *id, *address).await,
            Action::Promote(id) => etcd.promote(membership()?, *id).await,
            Action::Remove(id) => etcd.remove(membership()?, *id).await,
            Action::Compact(revision) => etcd.compact(membership()?, *revision).await,
            Action::Defragment(ip) => etcd.defragment(membership()?, *ip).await,
            Action::ClearSpaceAlarm => etcd.clear_space_alarm(membership()?).await,
            Action::TearDownNodes => self.fleet.tear_down(&self.record.nodes_framework()).await,
            Action::Forget => {
                self.fleet.tear_down(&self.record.control_plane_framework()).await?;
                if shared.config.masters.has_issued_credential() {
                    shared
                        .operator
                        .enrollment::<()>(&Call::Undelegate(self.record.spec.name.clone()))
                        .await??;
                }
                self.driver.leadership.forget(&self.record.spec.name).await
            }
        }
    }

    /// Uses or declines all offers, and asks for more only while a task waits for one.
    async fn launch(&self, actions: &[Action]) -> Result<()> {
        let scheduler = &self.driver.subscription.scheduler;
        let launches = actions.iter().filter_map(|action| match action {
            Action::Launch(member, component) => Some((member.clone(), *component)),
            Action::Inspect(id) => Some((inspector(id, self.observed.agents.get(id)?), Component::Etcd)),
            _ => None,
        });
        let mut launches: Vec<_> = launches.collect();
        let mut inbox = self.driver.subscription.inbox.lock().await;
        launches.retain(|(member, it)| {
            inbox
                .failures
                .get(&(member.id, *it))
                .is_none_or(Failure::allows_relaunch)
        });
        let wanted = Vec::from_iter(launches.iter().map(|(member, it)| self.blueprint(member, *it)));
        let mut offers = std::mem::take(&mut inbox.offers);
        let is_revived = inbox.is_revived;
        drop(inbox);
        offers.sort_by(|a, b| a.agent_id.value.cmp(&b.agent_id.value));
        let (mut launched, mut outcome) = (0, Ok(()));
        for offers in offers.chunk_by(|a, b| a.agent_id == b.agent_id) {
            let offered = offers.iter().flat_map(|offer| offer.resources.clone());
            let mut own = offered
                .filter(|resource| is_reserved_for(resource, &self.record.uid))
                .collect();
            let here = wanted
                .iter()
                .filter(|blueprint| blueprint.member.agent == offers[0].agent_id.value);
            let tasks = here
                .filter_map(|it| Some(it.task(it.take(&mut own)?)))
                .collect::<Result<Vec<_>>>();
            let ids: Vec<_> = offers.iter().map(|offer| offer.id.clone()).collect();
            let filters = Some(Filters {
                refuse_seconds: Some(0.5),
            });
            launched += tasks.as_ref().map_or(0, Vec::len);
            let used = match tasks {
                Ok(tasks) if tasks.is_empty() => accepted(scheduler.decline(ids.clone(), filters).await),
                Ok(tasks) => accepted(scheduler.launch(ids.clone(), tasks, filters).await),
                Err(error) => Err(error),
            };
            if used.is_err() {
                // Otherwise the reservation would never be offered again.
                scheduler.release_offers(ids);
            }
            outcome = outcome.and(used);
        }
        let needs_offers = launched < wanted.len();
        if Some(needs_offers) != is_revived {
            // Set first, so that a resubscription during the call resets it.
            self.driver.subscription.inbox.lock().await.is_revived = Some(needs_offers);
            let changed = accepted(match needs_offers {
                true => scheduler.revive(Vec::new()).await,
                false => scheduler.suppress(Vec::new()).await,
            });
            self.driver
                .subscription
                .inbox
                .lock()
                .await
                .is_revived
                .take_if(|_| changed.is_err());
            changed?;
        }
        outcome
    }
}
