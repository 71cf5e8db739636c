//! Operations that put an agent's id at risk: resizing its host, and cloning it.

use std::time::Duration;

use credentials::{ExposeSecret, basic_authorization};
use libprocess::{HttpClient, Request};
use serde_json::Value;
use tokio::time::{sleep, timeout};

use super::{Lane, Operator, Outcome};
use crate::lifecycle::fleet::{FleetError, MachineAction};
use crate::lifecycle::ledger::Ledger;
use crate::random::Random;

/// The detected amounts of disk between which a machine alternates. Its volumes fit in both.
const DISK_MEGABYTES: [u32; 2] = [256, 240];

const READ_TIMEOUT: Duration = Duration::from_secs(5);
const READ_BYTES_MAX: usize = 64 << 20;

/// The machine of which `machine` can become a clone. The previous release cannot tell the two apart.
pub(super) fn original_for(ledger: &Ledger, machine: usize) -> Option<usize> {
    let is_current = |it: &usize| !ledger.machines[*it].runs_previous_release;
    let mut others = (machine + 1..ledger.machines.len()).chain(0..machine);
    others.find(is_current).filter(|_| is_current(&machine))
}

impl Operator {
    /// Gives the machine's disk its other size, or its first.
    pub(super) async fn resize_disk(&self, machine: usize) -> Outcome {
        let former = self.context.ledger().machines[machine].detected_disk;
        let megabytes = DISK_MEGABYTES[usize::from(former == Some(DISK_MEGABYTES[0]))];
        self.context.fleet.set_disk(machine, megabytes).await?;
        self.context
            .step(self.hostname(machine), format!("the disk has {megabytes} MB"));
        self.context.ledger().machines[machine].detected_disk = Some(megabytes);
        Ok(())
    }

    pub(super) async fn resize(&self, machine: usize, draw: &mut Random) -> Outcome {
        let id = self.own_id(machine).await;
        let id = id.ok_or_else(|| FleetError::Refused("its agent is not registered".to_owned()))?;
        self.act(machine, [MachineAction::Stop, MachineAction::Reboot][draw.below(2)])
            .await?;
        self.resize_disk(machine).await?;
        self.expect_id(machine, &id).await
    }

    /// Retires a machine, and boots it from an image of another one while that one's agent restarts.
    pub(super) async fn replace_by_clone(&self, machine: usize, draw: &mut Random) -> Outcome {
        let find = || original_for(&self.context.ledger(), machine);
        let refused = || FleetError::Refused("no other machine has the release under test".to_owned());
        let original = find().ok_or_else(refused)?;
        // The process comes last, because a drain needs a running agent. `Lane::Masters` keeps a second clone out.
        let mut guards = Vec::new();
        for lane in [Lane::Service, Lane::Disk, Lane::Process] {
            guards.push(self.lanes[&lane(original)].lock().await);
        }
        find().filter(|it| *it == original).ok_or_else(refused)?;

        self.retire(machine, draw).await?;
        let id = self.await_registration(original, &[original]).await;
        self.act(original, MachineAction::Stop).await?;
        self.context.fleet.boot_image(machine, original).await?;
        self.context
            .step(self.hostname(machine), format!("it is a clone of {id}"));
        // Until the original has continued, a clone is rightly taken for its replacement if a fault cuts it off.
        self.expect_id(original, &id).await?;
        sleep(self.context.settings.poll).await;

        self.act(original, MachineAction::Kill).await?;
        self.start(machine).await;
        self.hold(draw).await;
        if self.await_registration(machine, &[original, machine]).await == id {
            return Err(FleetError::Defect(format!("the clone has taken the id {id}")));
        }
        self.expect_id(original, &id).await
    }

    async fn expect_id(&self, machine: usize, expected: &str) -> Outcome {
        let (id, hostname) = (
            self.await_registration(machine, &[machine]).await,
            self.hostname(machine),
        );
        match id == expected {
            true => Ok(()),
            false => Err(FleetError::Defect(format!(
                "{hostname} has changed its id from {expected} to {id}"
            ))),
        }
    }

    /// Returns the agent's id. Stands in for the service manager of the `held` machines meanwhile.
    async fn await_registration(&self, machine: usize, held: &[usize]) -> String {
        let mut pauses = self.context.pauses();
        loop {
            for machine in held {
                self.start(*machine).await;
            }
            if let Some(id) = self.own_id(machine).await {
                return id;
            }
            pauses.wait().await;
        }
    }

    /// The id under which the running agent process is registered.
    async fn own_id(&self, machine: usize) -> Option<String> {
        let metrics = self.read_agent(machine, "/metrics/snapshot").await;
        metrics.filter(|it| it["slave/registered"] == 1.0)?;
        Some(self.read_agent(machine, "/state").await?["id"].as_str()?.to_owned())
    }

    /// `None` if the agent does not respond, as is usual under faults.
    async fn read_agent(&self, machine: usize, path: &str) -> Option<Value> {
        let (client, mut request) = (HttpClient::new(self.context.seams.clone()), Request::get(path));
        if let Some(value) = self.context.masters.credential().map(basic_authorization) {
            request = request.header("Authorization", value.expose_secret());
        }
        let read = async {
            let response = client
                .request(&self.context.machines[machine].address, request)
                .await
                .ok()?;
            serde_json::from_slice(&response.body.collect(READ_BYTES_MAX).await.ok()?).ok()
        };
        timeout(READ_TIMEOUT, read).await.ok()?
    }
}
