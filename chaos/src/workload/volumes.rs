//! Frameworks that reserve disk of their offers, make volumes of it, resize and destroy them, and give it back.
//!
//! The value of `volume/<agent>/<role>` is `reserved+volume` in megabytes, nothing of either the empty text. Each framework
//! has a role of its own, so that a register has one writer, which works where its offer shows exactly what it left there.
//! Operations ask for feedback: one is over when its status says so. After one whose outcome is unknown another framework
//! with another role takes its place, and what the old one wrote is only read.

use std::collections::BTreeMap;
use std::time::Duration;

use client::operations::{create, destroy, reserve, unreserve, with_feedback};
use client::{CallOutcome, Encoding, Notice, Notices, Operator, Scheduler, SchedulerConfig};
use proto::v1::offer::operation::{GrowVolume, ShrinkVolume};
use proto::v1::offer::{Operation as OfferOperation, operation};
use proto::v1::resource::disk_info::Persistence;
use proto::v1::resource::{DiskInfo, ReservationInfo, reservation_info};
use proto::v1::scheduler::Event;
use proto::v1::value::{self, Scalar};
use proto::v1::{
    Filters, FrameworkInfo, Offer, OperationId, OperationState, OperationStatus, Resource, Volume, volume,
};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::reads::{self, draw_master};
use super::roles_on_agents::{Known, Register, is_for};
use super::scribe::{Open, Scribe, done, unknown};
use super::{HarnessError, Options, Summary, Workload, World, check, join, mean_pause, sights};
use crate::history::{Operation, Outcome};
use crate::random::Random;

/// Longest time until the status of an operation is there.
const STATUS_LIMIT: Duration = Duration::from_secs(20);
/// How often a framework asks for a status that it has not seen.
const ASK_AGAIN: Duration = Duration::from_secs(2);
/// Longest time of one read, and of a teardown.
const CALL_LIMIT: Duration = Duration::from_secs(10);
/// What is reserved at once is below this, in megabytes: no task asks for disk.
const AMOUNTS: usize = 60;
/// Reads for each operation of a framework.
const READS: f64 = 2.0;

/// Runs `options.clients` frameworks, and one reader of what all of them wrote.
pub(super) async fn run(world: World, options: Options, scribe: Scribe) -> Result<Summary, HarnessError> {
    let workload = Workload::Volumes;
    check(workload, &options)?;
    let known = Known::default();
    let mut clients = JoinSet::new();
    for number in 0..options.clients {
        let name = format!("{}-{number}", options.name);
        let client = Client {
            draw: Random::named(world.seed, &name),
            name,
            world: world.clone(),
            options: options.clone(),
            scribe: scribe.clone(),
            known: known.clone(),
        };
        clients.spawn(client.run());
    }
    let reader = Reader {
        name: format!("{}-reader", options.name),
        operator: Operator::new(&world.masters, Encoding::Protobuf, world.seams.clone()).with_limit(CALL_LIMIT),
        world,
        options,
        scribe: scribe.clone(),
        known,
    };
    clients.spawn(reader.run());
    join(workload, clients).await?;
    Ok(scribe.summary(workload.name()))
}

/// What its history calls a register.
fn object(register: &Register) -> String {
    format!("volume/{}/{}", register.agent, register.role)
}

/// What a role has of an agent's disk, in megabytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Disk {
    reserved: u32,
    volume: u32,
}

impl Disk {
    /// What of these resources is reserved for `role` by itself, and what is a volume. Errors: an amount that nobody wrote.
    fn of(resources: &[Resource], role: &str) -> Result<Disk, String> {
        let mut disk = Disk::default();
        for resource in resources.iter().filter(|resource| is_for(resource, role)) {
            let amount = resource.scalar.as_ref().map_or(0.0, |scalar| scalar.value);
            // Exact: whole numbers far below 2^32.
            let whole = amount as u32;
            if f64::from(whole) != amount {
                return Err(format!("{amount} MB of the disk for {role}"));
            }
            match is_volume(resource) {
                true => disk.volume += whole,
                false => disk.reserved += whole,
            }
        }
        Ok(disk)
    }

    fn text(self) -> String {
        match self {
            Disk { reserved: 0, volume: 0 } => String::new(),
            Disk { reserved, volume } => format!("{reserved}+{volume}"),
        }
    }
}

fn is_volume(resource: &Resource) -> bool {
    resource.disk.as_ref().is_some_and(|disk| disk.persistence.is_some())
}

fn megabytes(count: u32) -> Scalar {
    Scalar {
        value: f64::from(count),
    }
}

fn reserved_disk(world: &World, role: &str, count: u32) -> Resource {
    let reservation = ReservationInfo {
        role: Some(role.to_owned()),
        r#type: Some(reservation_info::Type::Dynamic.into()),
        principal: super::principal(&world.masters),
        ..ReservationInfo::default()
    };
    Resource {
        name: "disk".to_owned(),
        r#type: value::Type::Scalar.into(),
        scalar: Some(megabytes(count)),
        reservations: vec![reservation],
        ..Resource::default()
    }
}

fn new_volume(world: &World, role: &str, id: &str, count: u32) -> Resource {
    let persistence = Persistence {
        id: id.to_owned(),
        principal: super::principal(&world.masters),
    };
    let volume = Volume {
        container_path: "data".to_owned(),
        mode: volume::Mode::Rw.into(),
        ..Volume::default()
    };
    let disk = DiskInfo {
        persistence: Some(persistence),
        volume: Some(volume),
        ..DiskInfo::default()
    };
    Resource {
        disk: Some(disk),
        ..reserved_disk(world, role, count)
    }
}

fn grow(volume: Resource, addition: Resource) -> OfferOperation {
    OfferOperation {
        r#type: Some(operation::Type::GrowVolume.into()),
        grow_volume: Some(GrowVolume { volume, addition }),
        ..OfferOperation::default()
    }
}

fn shrink(volume: Resource, count: u32) -> OfferOperation {
    OfferOperation {
        r#type: Some(operation::Type::ShrinkVolume.into()),
        shrink_volume: Some(ShrinkVolume {
            volume,
            subtract: megabytes(count),
        }),
        ..OfferOperation::default()
    }
}

/// One framework after the other.
struct Client {
    name: String,
    draw: Random,
    world: World,
    options: Options,
    scribe: Scribe,
    known: Known,
}

impl Client {
    async fn run(mut self) -> Result<(), HarnessError> {
        let mut lives = 0;
        while !self.world.stop.is_cancelled() {
            lives += 1;
            let role = format!("{}-{lives}", self.name);
            let info = FrameworkInfo {
                roles: vec![role.clone()],
                ..sights::framework_info(&role)
            };
            let config = SchedulerConfig::new(self.world.masters.clone(), info);
            let (scheduler, notices) = Scheduler::start(config, self.world.seams.clone())?;
            let life = Life {
                client: &mut self,
                role,
                scheduler: scheduler.clone(),
                disks: BTreeMap::new(),
                doing: None,
                calls: JoinSet::new(),
                next: Instant::now(),
                operations: 0,
                is_over: false,
            };
            life.run(notices).await?;
            // A framework that stays subscribed would be offered what the next one needs.
            let limit = self.world.paced(CALL_LIMIT);
            if timeout(limit, scheduler.teardown()).await.is_err() {
                self.scribe.count("teardown-timed-out");
            }
        }
        Ok(())
    }
}

/// An operation whose status is not there yet.
struct Doing {
    open: Open,
    agent: String,
    after: Disk,
    id: String,
    ask: Instant,
    deadline: Instant,
}

/// One framework.
struct Life<'a> {
    client: &'a mut Client,
    role: String,
    scheduler: Scheduler,
    /// What it has on each agent, once all of its operations there are over.
    disks: BTreeMap<String, Disk>,
    doing: Option<Doing>,
    /// Calls under way; those that an operation waits for with their outcome.
    calls: JoinSet<Option<CallOutcome>>,
    /// When it does something next.
    next: Instant,
    operations: u32,
    /// What it has on some agent is not known any more, or it was ended.
    is_over: bool,
}

impl Life<'_> {
    /// Until the stop, or until nobody knows what it has.
    async fn run(mut self, mut notices: Notices) -> Result<(), HarnessError> {
        let stop = self.client.world.stop.clone();
        let mut deadline: Option<Instant> = None;
        while !self.is_over {
            let wake = self.doing.as_ref().map(|doing| doing.ask.min(doing.deadline));
            let wake = [wake, deadline].into_iter().flatten().min();
            let is_closing = deadline.is_some();
            if is_closing && self.doing.is_none() && self.calls.is_empty() {
                return Ok(());
            }
            tokio::select! {
                biased;
                () = stop.cancelled(), if !is_closing => {
                    deadline = Some(Instant::now() + self.client.options.closing);
                }
                Some(ended) = self.calls.join_next() => {
                    let ended = ended.map_err(|error| HarnessError::Broken {
                        workload: Workload::Volumes.name(),
                        problem: error.to_string(),
                    })?;
                    self.called(ended);
                }
                notice = notices.next() => match notice {
                    Some(Notice::Event(event)) => self.take(*event, is_closing),
                    Some(Notice::Subscribed { .. } | Notice::Disconnected { .. }) => {}
                    Some(Notice::Ended { reason }) => self.give_up(&reason),
                    None => self.give_up("the scheduler client ended"),
                },
                () = sleep_until(wake.unwrap_or_else(Instant::now)), if wake.is_some() => {
                    if deadline.is_some_and(|deadline| deadline <= Instant::now()) {
                        self.client.scribe.count("closing-timed-out");
                        self.give_up("the workload is over");
                    }
                    self.ask();
                }
            }
        }
        Ok(())
    }

    fn take(&mut self, event: Event, is_closing: bool) {
        for offer in event.offers.into_iter().flat_map(|offers| offers.offers) {
            let is_free = self.doing.is_none() && !is_closing && self.next <= Instant::now();
            let is_free = is_free && !offer.hostname.starts_with(super::OPERATED_HOSTS);
            match is_free.then(|| self.draw_operation(&offer)).flatten() {
                Some((operation, after)) => self.begin(offer, operation, after),
                None => self.decline(offer),
            }
        }
        if let Some(update) = event.update_operation_status {
            self.learn(&update.status);
            if update.status.uuid.is_some() {
                let scheduler = self.scheduler.clone();
                self.calls.spawn(async move {
                    // One in vain is made again when the status comes again.
                    let outcome = scheduler.acknowledge_operation(&update.status).await;
                    tracing::trace!(%outcome, "acknowledged the status of an operation");
                    None
                });
            }
        }
    }

    /// Others need what it has no use for.
    fn decline(&mut self, offer: Offer) {
        let pause = self.next.saturating_duration_since(Instant::now());
        let filters = match offer.hostname.starts_with(super::OPERATED_HOSTS) {
            true => super::FOREIGN_OFFER,
            false => Filters {
                refuse_seconds: Some(pause.as_secs_f64().max(0.05)),
            },
        };
        let scheduler = self.scheduler.clone();
        self.calls.spawn(async move {
            let outcome = scheduler.decline(vec![offer.id], Some(filters)).await;
            tracing::trace!(%outcome, "declined an offer");
            None
        });
    }

    /// What can be done with an offer, and what the role has on that agent afterwards. Nothing where something that it has
    /// is not in this offer.
    fn draw_operation(&mut self, offer: &Offer) -> Option<(OfferOperation, Disk)> {
        let role = self.role.as_str();
        let before = self.disks.get(&offer.agent_id.value).copied().unwrap_or_default();
        let offered = Disk::of(&offer.resources, role).ok()?;
        if offered != before {
            return None;
        }
        let (world, draw) = (&self.client.world, &mut self.client.draw);
        let find = |wanted: bool| {
            let own = offer.resources.iter().filter(|resource| is_for(resource, role));
            own.clone().find(|resource| is_volume(resource) == wanted).cloned()
        };
        let Disk { reserved, volume } = before;
        Some(match (find(false), find(true)) {
            (None, None) => {
                let count = u32::try_from(2 + draw.below(AMOUNTS)).ok()?;
                let after = Disk {
                    reserved: count,
                    volume: 0,
                };
                (reserve(vec![reserved_disk(world, role, count)]), after)
            }
            (Some(_), None) if reserved > 1 && draw.percent(60) => {
                let id = format!("{role}-{}", self.operations);
                let after = Disk {
                    reserved: 1,
                    volume: reserved - 1,
                };
                (create(vec![new_volume(world, role, &id, after.volume)]), after)
            }
            (Some(all), None) => (unreserve(vec![all]), Disk::default()),
            (Some(addition), Some(present)) if draw.percent(60) => {
                let after = Disk {
                    reserved: 0,
                    volume: reserved + volume,
                };
                (grow(present, addition), after)
            }
            (None, Some(present)) if volume > 1 && draw.percent(60) => {
                let after = Disk {
                    reserved: 1,
                    volume: volume - 1,
                };
                (shrink(present, 1), after)
            }
            (_, Some(present)) => {
                let after = Disk {
                    reserved: reserved + volume,
                    volume: 0,
                };
                (destroy(vec![present]), after)
            }
        })
    }

    fn begin(&mut self, offer: Offer, operation: OfferOperation, after: Disk) {
        self.operations += 1;
        let client = &mut *self.client;
        let register = Register {
            agent: offer.agent_id.value.clone(),
            role: self.role.clone(),
        };
        let mean = mean_pause(&client.options, client.options.clients);
        let now = Instant::now();
        self.next = now + client.draw.duration(Duration::ZERO, mean * 2);
        let write = Operation::Write {
            object: object(&register),
            value: after.text(),
        };
        client.scribe.count(operation.r#type().as_str_name());
        let id = format!("{}-{}", self.role, self.operations);
        self.doing = Some(Doing {
            open: client.scribe.begin(&client.name, write),
            agent: register.agent.clone(),
            after,
            id: id.clone(),
            ask: now + client.world.paced(ASK_AGAIN),
            deadline: now + client.world.paced(STATUS_LIMIT),
        });
        if !self.disks.contains_key(&register.agent) {
            self.disks.insert(register.agent.clone(), Disk::default());
            client.known.push(register);
        }
        let scheduler = self.scheduler.clone();
        let filters = Filters {
            refuse_seconds: Some(0.0),
        };
        self.calls.spawn(async move {
            let operations = vec![with_feedback(operation, &id)];
            Some(scheduler.accept(vec![offer.id], operations, Some(filters)).await)
        });
    }

    /// A call has ended. That it was accepted does not say what came of the operation; its status does.
    fn called(&mut self, outcome: Option<CallOutcome>) {
        let text = match outcome {
            Some(CallOutcome::Refused { text, .. }) => text,
            Some(CallOutcome::NotSent { reason }) => format!("not sent: {reason}"),
            Some(CallOutcome::Accepted | CallOutcome::Unknown { .. }) | None => return,
        };
        self.settle(Outcome::Refused { text });
    }

    fn learn(&mut self, status: &OperationStatus) {
        let id = status.operation_id.as_ref().map(|id| id.value.as_str());
        if self.doing.as_ref().is_none_or(|doing| id != Some(&doing.id)) {
            return;
        }
        let text = status.message().to_owned();
        match status.state() {
            OperationState::OperationFinished => self.settle(done()),
            // It never came to be.
            OperationState::OperationError => self.settle(Outcome::Refused { text }),
            OperationState::OperationFailed
            | OperationState::OperationDropped
            | OperationState::OperationGoneByOperator => {
                self.give_up(&format!("{}: {text}", status.state().as_str_name()));
            }
            // On its way, or not known yet where it was asked for.
            _ => {}
        }
    }

    fn settle(&mut self, outcome: Outcome) {
        let Some(doing) = self.doing.take() else { return };
        if matches!(outcome, Outcome::Ok { .. }) {
            self.disks.insert(doing.agent, doing.after);
        }
        self.client.scribe.end(doing.open, outcome);
    }

    fn give_up(&mut self, reason: &str) {
        self.client.scribe.failed(reason);
        self.is_over = true;
        if let Some(doing) = self.doing.take() {
            self.client.scribe.end(doing.open, unknown(reason));
        }
    }

    /// Asks for a status that has not come, or gives it up.
    fn ask(&mut self) {
        let Some(doing) = &mut self.doing else { return };
        let now = Instant::now();
        if doing.deadline <= now {
            self.give_up("no status came");
        } else if doing.ask <= now {
            doing.ask = now + self.client.world.paced(ASK_AGAIN);
            let (scheduler, id) = (self.scheduler.clone(), doing.id.clone());
            self.calls.spawn(async move {
                let asked = vec![(OperationId { value: id }, None)];
                let outcome = scheduler.reconcile_operations(asked).await;
                tracing::trace!(%outcome, "requested the status of an operation");
                None
            });
        }
    }
}

/// Reads what the frameworks wrote.
struct Reader {
    name: String,
    world: World,
    options: Options,
    scribe: Scribe,
    operator: Operator,
    known: Known,
}

impl Reader {
    /// At whoever leads or at one certain master; in the end all of the newest.
    async fn run(self) -> Result<(), HarnessError> {
        let mut draw = Random::named(self.world.seed, &self.name);
        let mean = mean_pause(&self.options, 1).div_f64(READS);
        loop {
            tokio::select! {
                biased;
                () = self.world.stop.cancelled() => break,
                () = sleep(draw.duration(Duration::ZERO, mean * 2)) => {}
            }
            let at = draw_master(&self.world.masters, &mut draw);
            let newest = self.newest();
            if let Some(register) = draw.pick(&newest) {
                self.read(register, at).await;
            }
        }
        let closing = async {
            for register in self.newest() {
                self.read(&register, String::new()).await;
            }
        };
        if timeout(self.options.closing, closing).await.is_err() {
            self.scribe.count("closing-timed-out");
        }
        Ok(())
    }

    /// Some for each framework, the last ones taken.
    fn newest(&self) -> Vec<Register> {
        self.known.newest(self.options.clients * 3)
    }

    async fn read(&self, register: &Register, at: String) {
        let operation = Operation::Read {
            object: object(register),
            at: at.clone(),
        };
        let open = self.scribe.begin(&self.name, operation);
        let resources = reads::agent_resources(&self.operator, &at, &register.agent).await;
        let disk = resources.and_then(|resources| Disk::of(&resources, &register.role));
        let outcome = match disk {
            Ok(disk) => Outcome::Ok { value: disk.text() },
            Err(reason) => unknown(reason),
        };
        self.scribe.end(open, outcome);
    }
}
