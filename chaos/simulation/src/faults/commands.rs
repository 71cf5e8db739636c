//! The operator's commands on the Raft port, other than membership changes.

use std::rc::Rc;
use std::time::Duration;

use anyhow::Result;
use replicated_log::{Admin, AdminError, Control};
use tokio::sync::{Mutex, oneshot};
use tokio::time::sleep;

use crate::checks::TRANSFERS_SAFE;
use crate::cluster::millis;
use crate::mechanisms::Mechanism;
use crate::network::HostId;
use crate::random::Random;
use crate::run::Run;
use crate::time::now_micros;

/// Between two attempts of a command.
pub(super) const RETRY_PAUSE: Duration = millis(300);

struct Scrub {
    host: HostId,
    began: u64,
    outcome: oneshot::Receiver<Result<Vec<String>, String>>,
}

/// One to a voter that is down.
struct Transfer {
    host: HostId,
    starts: u64,
    error: oneshot::Receiver<String>,
}

#[derive(Default)]
pub(super) struct Commands {
    transfers: Vec<Transfer>,
    scrubs: Vec<Scrub>,
    /// Keeps the controls in their order.
    turn: Rc<Mutex<()>>,
}

impl Commands {
    pub(super) fn is_scrubbing(&self, host: HostId) -> bool {
        self.scrubs.iter().any(|scrub| scrub.host == host)
    }
}

impl Run {
    /// Asks every machine, so that it outlasts membership changes.
    pub(super) fn admin(&self) -> Admin {
        let addresses = self.machines.iter().map(|it| it.raft_address.clone());
        Admin::new(addresses.collect(), self.observer_seams.clone())
    }

    /// The voter that the operator names, preferably one that is down. Such a choice stands against the autopilot, so none is
    /// made while a voter may be slow or unfit.
    pub(super) fn successor(&self, random: &mut Random) -> Option<HostId> {
        use Mechanism as M;
        let impairs = |it: &super::Active| {
            matches!(
                M::of(it.kind),
                Some(M::BadLink | M::Partial | M::DiskFault | M::Partition)
            )
        };
        let voters = self.intended_voters();
        let down = voters
            .iter()
            .copied()
            .find(|host| self.machines[*host].process.is_none());
        let any = (!voters.is_empty() && random.percent(60)).then(|| *random.one_of(&voters));
        down.or(any).filter(|_| !self.faults.active.iter().any(impairs))
    }

    /// Hands the leadership to a master, or to whom the leader chooses.
    pub(super) fn transfer(&mut self, to: Option<HostId>, after: Duration) -> Result<()> {
        let (admin, counters, (done, error)) = (self.admin(), self.counters.clone(), oneshot::channel());
        if let Some(host) = to.filter(|host| self.machines[*host].process.is_none()) {
            let starts = self.machines[host].starts;
            self.faults.commands.transfers.push(Transfer { host, starts, error });
        }
        let to = to.map(|host| self.machines[host].node());
        self.observe(async move {
            sleep(after).await;
            let outcome = admin.transfer_leadership(to).await;
            match outcome {
                Ok(_) if to.is_some() => counters.add("membership/transferred-to-named", 1),
                Ok(_) => counters.add("membership/transferred", 1),
                Err(AdminError::Refused { .. }) => counters.add("membership/transfer-refused", 1),
                Err(_) => counters.add("membership/transfer-unknown", 1),
            }
            drop(done.send(outcome.err().map(|it| it.to_string()).unwrap_or_default()));
        })
    }

    /// No leader accepts a transfer to a voter that is down throughout.
    pub(super) fn complete_transfers(&mut self) -> Result<()> {
        for mut transfer in Vec::from_iter(self.faults.commands.transfers.extract_if(.., |it| !it.error.is_empty())) {
            let error = transfer.error.try_recv()?;
            if self.machines[transfer.host].starts == transfer.starts {
                let was_accepted = error.contains("was elected instead") || error.contains("still leads");
                let what = was_accepted.then(|| format!("a transfer to a voter that is down was attempted: {error}"));
                self.verdict_if(error.contains("does not respond"), TRANSFERS_SAFE, what);
            }
        }
        Ok(())
    }

    /// Only `Resume` is retried, because repairs wait for it.
    pub(super) fn control(&mut self, control: Control) -> Result<()> {
        self.checks.version.is_held &= control != Control::ReleaseVersion;
        let (admin, counters, turn) = (self.admin(), self.counters.clone(), self.faults.commands.turn.clone());
        self.observe(async move {
            let _turn = turn.lock().await;
            loop {
                match admin.control(control).await {
                    Ok(_) => break counters.add(&format!("control/{control:?}"), 1),
                    Err(_) if control == Control::Resume => sleep(RETRY_PAUSE).await,
                    Err(error) => break tracing::info!(?control, %error, "a control has failed"),
                }
            }
        })
    }

    pub(super) fn scrub(&mut self, host: HostId) -> Result<()> {
        let (admin, address, (done, outcome)) = (
            self.admin(),
            self.machines[host].raft_address.clone(),
            oneshot::channel(),
        );
        self.faults.commands.scrubs.push(Scrub {
            host,
            began: now_micros(),
            outcome,
        });
        self.meetings.note(Mechanism::Scrub);
        self.observe(async move {
            let outcome = admin.scrub(&address).await;
            if outcome.is_err() {
                sleep(RETRY_PAUSE).await;
            }
            drop(done.send(outcome));
        })
    }

    /// A scrub that fails is repeated until the master has restarted, which checks its files too.
    pub(super) fn complete_scrubs(&mut self) -> Result<()> {
        for mut scrub in Vec::from_iter(self.faults.commands.scrubs.extract_if(.., |it| !it.outcome.is_empty())) {
            let (machine, outcome) = (&mut self.machines[scrub.host], scrub.outcome.try_recv()?);
            tracing::info!(node_id = machine.node(), ?outcome, "scrubbed");
            let is_same_process = machine.process.as_ref().is_some_and(|it| it.started_at < scrub.began);
            match outcome {
                Ok(repaired) => {
                    self.counters.add("master/scrub-repaired", repaired.len() as u64);
                    let scrubbed = (machine.harm).take_if(|it| it.is_latent && it.at < scrub.began && is_same_process);
                    // An emptied master that waits for the others may still need a repair, but no restart for this damage.
                    if let Some((mut harm, process)) = scrubbed.zip(machine.process.as_ref())
                        && machine.status.applied.is_none()
                    {
                        (harm.is_latent, harm.at) = (false, process.started_at);
                        machine.harm = Some(harm);
                    }
                }
                Err(_) if is_same_process => self.scrub(scrub.host)?,
                Err(_) => {}
            }
        }
        Ok(())
    }
}
