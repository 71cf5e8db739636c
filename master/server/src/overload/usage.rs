//! What each client has cost in the last five to ten seconds, and the warnings of `status` about heavy ones.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use authorization::{Action, Rights};
use master_core::Registry;
use master_core::ids::FrameworkId;
use tokio::time::Instant;
use user_text::printable;

use crate::security::visible::Visible;

const WINDOW: Duration = Duration::from_secs(5);
/// In one window. Beyond it, the half with the fewest requests is forgotten.
const SOURCES_MAX: usize = 8_192;
/// Wrong credentials from one address that are rejected without a delay.
const REJECTIONS_MAX: u64 = 200;
/// The actor's time that makes a client heavy. Few inputs take as long only if the host is short of CPU time.
const ACTOR_SHARE: f64 = 0.05;
const ACTOR_INPUTS_PER_SECOND: f64 = 100.0;
/// The average number of its waiting reads that makes a caller heavy.
const WAITING_READS: f64 = 0.5;
const WARNINGS_MAX: usize = 3;
const NAME_CHARS_MAX: usize = 100;

/// Of the HTTP API.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Caller {
    pub(crate) principal: Option<Arc<str>>,
    pub(crate) address: IpAddr,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Source {
    /// Its calls and the updates of its tasks, with the actor's time.
    Framework(FrameworkId),
    /// The same for a driver that is not subscribed.
    Driver(IpAddr),
    /// The same for their other messages.
    Agents,
    /// With the time that they have waited.
    Reads(Caller),
    WrongCredentials(IpAddr),
}

#[derive(Clone, Copy, Debug, Default)]
struct Cost {
    count: u64,
    time: Duration,
}

impl Cost {
    fn add(&mut self, other: Cost) {
        self.count += other.count;
        self.time += other.time;
    }
}

#[derive(Debug, Default)]
struct Windows {
    began: Option<Instant>,
    current: BTreeMap<Source, Cost>,
    previous: BTreeMap<Source, Cost>,
}

#[derive(Debug, Default)]
pub(crate) struct Usage(Mutex<Windows>);

impl Usage {
    /// Also returns the seconds that both windows cover.
    fn windows(&self) -> (MutexGuard<'_, Windows>, f64) {
        let (mut windows, now) = (self.0.lock().unwrap_or_else(PoisonError::into_inner), Instant::now());
        let mut age = now - *windows.began.get_or_insert(now);
        if age >= WINDOW {
            windows.previous = std::mem::take(&mut windows.current);
            if age >= 2 * WINDOW {
                (windows.previous, age) = (BTreeMap::new(), WINDOW);
            }
            age -= WINDOW;
            windows.began = Some(now - age);
        }
        (windows, (WINDOW + age).as_secs_f64())
    }

    /// Returns the source's count in both windows.
    pub(crate) fn charge(&self, source: Source, count: u64, time: Duration) -> u64 {
        let (mut windows, _) = self.windows();
        if windows.current.len() >= SOURCES_MAX {
            let mut all = Vec::from_iter(std::mem::take(&mut windows.current));
            all.sort_by_key(|(_, cost)| cost.count);
            windows.current.extend(all.drain(SOURCES_MAX / 2..));
        }
        let previous = windows.previous.get(&source).map_or(0, |cost| cost.count);
        let cost = windows.current.entry(source).or_default();
        cost.add(Cost { count, time });
        previous + cost.count
    }

    /// Returns whether the address has sent too many.
    pub(super) fn count_rejection(&self, address: IpAddr) -> bool {
        self.charge(Source::WrongCredentials(address), 1, Duration::ZERO) > REJECTIONS_MAX
    }

    /// For `mesoraft status`, the heaviest first.
    pub(crate) fn warnings(&self, registry: &Registry, rights: &Rights) -> Vec<String> {
        let (mut costs, (windows, seconds)) = (BTreeMap::<_, Cost>::new(), self.windows());
        for (source, cost) in windows.previous.iter().chain(&windows.current) {
            costs.entry(source.clone()).or_default().add(*cost);
        }
        drop(windows);
        let mut heavy = clients(costs, registry);
        heavy.retain(|client| client.is_heavy(seconds));
        heavy.sort_by_key(|client| std::cmp::Reverse(client.cost.time));
        let others = heavy.len().saturating_sub(WARNINGS_MAX);
        let named = heavy.iter().take(WARNINGS_MAX);
        let mut warnings = Vec::from_iter(named.map(|client| client.warning(seconds, registry, rights)));
        warnings.extend((others > 0).then(|| format!("heavy load from {others} more clients")));
        warnings
    }
}

/// One source, or all frameworks of one principal.
struct Client {
    heaviest: Source,
    sources: usize,
    cost: Cost,
}

fn clients(costs: BTreeMap<Source, Cost>, registry: &Registry) -> Vec<Client> {
    let mut costs = Vec::from_iter(costs);
    costs.sort_by_key(|(_, cost)| std::cmp::Reverse(cost.time));
    let (mut clients, mut principals) = (Vec::new(), BTreeMap::new());
    for (source, cost) in costs {
        let principal = match &source {
            Source::Framework(id) => registry.framework(id).and_then(|it| it.info.principal.as_deref()),
            _ => None,
        };
        let index = principal.map_or(clients.len(), |it| *principals.entry(it).or_insert(clients.len()));
        if index == clients.len() {
            clients.push(Client {
                heaviest: source,
                sources: 0,
                cost: Cost::default(),
            });
        }
        clients[index].sources += 1;
        clients[index].cost.add(cost);
    }
    clients
}

impl Client {
    fn is_heavy(&self, seconds: f64) -> bool {
        let (share, rate) = (self.cost.time.as_secs_f64() / seconds, self.cost.count as f64 / seconds);
        match self.heaviest {
            Source::Framework(_) | Source::Driver(_) | Source::Agents => {
                share >= ACTOR_SHARE && rate >= ACTOR_INPUTS_PER_SECOND
            }
            Source::Reads(_) => share >= WAITING_READS,
            Source::WrongCredentials(_) => self.cost.count > REJECTIONS_MAX,
        }
    }

    fn warning(&self, seconds: f64, registry: &Registry, rights: &Rights) -> String {
        let address = |address: &IpAddr| match rights.allows_all(Action::ViewFrameworks) {
            true => address.to_string(),
            false => "a hidden address".to_owned(),
        };
        let (who, what) = match &self.heaviest {
            Source::Framework(id) => (self.frameworks(id, registry, rights), "calls and updates"),
            Source::Driver(at) => (format!("a driver at {}", address(at)), "messages"),
            Source::Agents => ("the agents".to_owned(), "messages"),
            Source::Reads(Caller { principal, address: at }) => {
                let principal = principal.as_ref().filter(|_| rights.allows_all(Action::ViewFrameworks));
                let prefix = principal.map(|it| format!("principal {} at ", printable(it, NAME_CHARS_MAX)));
                (prefix.unwrap_or_default() + &address(at), "reads of the state")
            }
            Source::WrongCredentials(at) => (address(at), "requests with a wrong credential"),
        };
        let rate = (self.cost.count as f64 / seconds).ceil();
        format!("heavy load from {who}: {rate} {what} per second")
    }

    fn frameworks(&self, heaviest: &FrameworkId, registry: &Registry, rights: &Rights) -> String {
        let info = match registry.framework(heaviest) {
            Some(framework) if rights.sees_framework(framework) => &framework.info,
            Some(_) => return "a hidden framework".to_owned(),
            None => return "a removed or unknown framework".to_owned(),
        };
        let name = format!("framework {} ({heaviest})", printable(&info.name, NAME_CHARS_MAX));
        match self.sources - 1 {
            0 => name,
            others => {
                let principal = printable(info.principal(), NAME_CHARS_MAX);
                format!("{name} and {others} more of principal {principal}")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use master_core::fixture::Fixture;
    use tokio::time::advance;

    use super::*;

    fn address(number: u32) -> IpAddr {
        Ipv4Addr::from_bits(10 << 24 | number).into()
    }

    #[tokio::test(start_paused = true)]
    async fn only_heavy_clients_are_named_and_only_while_they_are() {
        let (usage, mut log) = (Usage::default(), Fixture::new());
        let [busy, slow, quiet] = [(); 3].map(|()| log.framework(&[]));
        usage.charge(Source::Framework(busy.clone()), 5_000, Duration::from_secs(1));
        usage.charge(Source::Framework(slow), 3, Duration::from_secs(1));
        usage.charge(Source::Framework(quiet), 5_000, Duration::from_millis(10));
        let reader = Caller {
            principal: Some("dns\x1b".into()),
            address: address(7),
        };
        usage.charge(Source::Reads(reader), 20, Duration::from_secs(60));
        let warnings = || usage.warnings(&log.registry, &Rights::default());
        let [reads, calls] = &warnings()[..] else {
            panic!("{:?}", warnings())
        };
        assert!(reads.starts_with("heavy load from principal dns") && !reads.contains('\x1b'));
        assert!(
            reads.ends_with(" at 10.0.0.7: 4 reads of the state per second"),
            "{reads}"
        );
        assert!(calls.ends_with(&format!("({busy}): 1000 calls and updates per second")));
        advance(WINDOW).await;
        assert_eq!(warnings().len(), 2);
        advance(WINDOW).await;
        assert_eq!(warnings(), [""; 0]);
    }

    #[tokio::test(start_paused = true)]
    async fn many_addresses_take_bounded_memory_and_do_not_hide_a_heavy_one() {
        let usage = Usage::default();
        assert!((0..REJECTIONS_MAX).all(|_| !usage.count_rejection(address(0))));
        assert!((1..100_000).all(|number| !usage.count_rejection(address(number))));
        assert!(usage.windows().0.current.len() <= SOURCES_MAX);
        assert!(usage.count_rejection(address(0)));
        advance(2 * WINDOW).await;
        assert!(!usage.count_rejection(address(0)));
    }
}
