//! Notices workloads that achieve nothing, whose checks would pass for lack of data, and finds the cause.

use std::net::Ipv4Addr;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::hollow::Admission;
use crate::hollow::authenticatee::Exchange;
use crate::workload::{Scribe, Workload};

/// Time for every workload's first success, without faults, on a busy machine.
const FIRST_SUCCESS_LIMIT: Duration = Duration::from_secs(45);
/// A master does not tell an agent that it rejects it. Within this time, each has tried three times.
const REGISTRATION_LIMIT: Duration = Duration::from_secs(15);
const POLL: Duration = Duration::from_millis(50);

struct Watched {
    kind: Workload,
    scribe: Scribe,
    /// Its successes before the faults.
    earlier: u64,
}

pub(super) struct Achievements {
    workloads: Vec<Watched>,
    /// The hollow agents and their address, if there are any.
    agents: Option<(Admission, Ipv4Addr)>,
}

impl Achievements {
    pub(super) fn new(agents: Option<(Admission, Ipv4Addr)>) -> Achievements {
        Achievements {
            workloads: Vec::new(),
            agents,
        }
    }

    pub(super) fn watch(&mut self, kind: Workload, scribe: Scribe) {
        self.workloads.push(Watched {
            kind,
            scribe,
            earlier: 0,
        });
    }

    /// Waits for a success of each workload. Returns why some have none.
    pub(super) async fn await_first(&self) -> Vec<String> {
        let began = Instant::now();
        while self.idle().next().is_some() {
            let lacks_agents = self.rejection().is_some() && self.idle().any(|it| needs_agents(it.kind));
            if began.elapsed()
                > if lacks_agents {
                    REGISTRATION_LIMIT
                } else {
                    FIRST_SUCCESS_LIMIT
                }
            {
                return self.explain("before the faults");
            }
            sleep(POLL).await;
        }
        Vec::new()
    }

    /// Only later successes count from now on.
    pub(super) fn reset(&mut self) {
        for index in 0..self.workloads.len() {
            self.workloads[index].earlier = self.successes(&self.workloads[index]);
        }
    }

    /// Why some workloads have had no success since [`Self::reset`].
    pub(super) fn missing_since(&self) -> Vec<String> {
        self.explain("after the faults began")
    }

    fn successes(&self, workload: &Watched) -> u64 {
        match (workload.kind, &self.agents) {
            (Workload::Agents, Some((admission, _))) => admission.state().registrations,
            _ => workload.scribe.successes(),
        }
    }

    fn idle(&self) -> impl Iterator<Item = &Watched> {
        self.workloads.iter().filter(|it| self.successes(it) == it.earlier)
    }

    fn explain(&self, when: &str) -> Vec<String> {
        let reasons = self.idle().map(|Watched { kind, scribe, .. }| {
            let fallback = if needs_agents(*kind) {
                "it found no agent to use"
            } else {
                "no master responded"
            };
            let cause = scribe.obstacle().unwrap_or_else(|| fallback.to_owned());
            format!("the workload '{}' achieved nothing {when}: {cause}", kind.name())
        });
        let rejection = self.rejection().filter(|_| self.idle().any(|it| needs_agents(it.kind)));
        rejection.into_iter().chain(reasons).collect()
    }

    /// Why no hollow agent has ever registered.
    fn rejection(&self) -> Option<String> {
        let (admission, ip) = self.agents.as_ref()?;
        let state = admission.state();
        let reach = format!("must reach them at {ip}, and with TLS accept their certificate (--agent_tls_dir)");
        let cause = match (state.credential.as_ref().map(|it| &it.principal), state.authentication) {
            _ if state.registrations > 0 => return None,
            (Some(principal), Some(Exchange::Completed)) => format!(
                "authenticates them as '{principal}', but does not admit them. Its ACL 'register_agents' must allow \
                 the principal of --agent_credential"
            ),
            (Some(principal), Some(_)) => format!("rejects the credential of '{principal}' (--agent_credential)"),
            (Some(_), None) => format!("does not respond. It {reach}"),
            (None, _) => format!("does not respond. It may require --agent_credential, {reach}"),
        };
        Some(format!("the hollow agents cannot register: the leader {cause}"))
    }
}

fn needs_agents(kind: Workload) -> bool {
    use Workload as W;
    matches!(kind, W::Tasks | W::Agents | W::Reservations | W::Volumes | W::Upkeep)
}
