//! Who may speak for a custom executor under `--authenticate_http_executors`.

use std::net::IpAddr;

use enrollment::{EXECUTOR_TOKENS_LABEL, Secrets};
use libprocess::{Token, Upid};
use proto::v1::FrameworkInfo;

use super::{Book, ExecutorKind, Refusal};

/// What a caller shows.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Proof {
    pub(crate) token: Option<Token>,
    pub(crate) source: IpAddr,
}

/// Whether the executors of this framework need no tokens.
pub(super) fn is_exempt(framework: &FrameworkInfo) -> bool {
    let mut labels = framework.labels.iter().flat_map(|it| &it.labels);
    labels.any(|it| it.key == EXECUTOR_TOKENS_LABEL && it.value() == "false")
}

impl Book {
    /// From now on an executor's calls need its token.
    pub(crate) fn require_executor_tokens(&mut self) {
        self.authenticates_executors = true;
    }

    pub(crate) fn authenticates_executors(&self) -> bool {
        self.authenticates_executors
    }

    /// Errors: the call lacks the token of the executor that it names. One that an earlier release started has none and needs
    /// none. One that is exempt needs none on this host.
    pub(crate) fn authenticate_executor(
        &mut self,
        framework: &str,
        executor: &str,
        proof: Proof,
    ) -> Result<(), Refusal> {
        let is_required = self.authenticates_executors;
        let is_local = is_required && self.is_own_address(proof.source);
        let Some(run) = self.executor_mut(framework, executor).filter(|_| is_required) else {
            return Ok(());
        };
        if run.token.is_none() || run.token == proof.token || (run.is_exempt && is_local) {
            return Ok(());
        }
        run.was_rejected |= !run.is_subscribed;
        Err(Refusal(
            401,
            "Expecting 'Authorization: Bearer' with the value of MESOS_EXECUTOR_AUTHENTICATION_TOKEN".to_owned(),
        ))
    }

    /// Whether a message from `source` may be that of a v0 executor that has registered. One that did so before the flag was
    /// set may be anywhere.
    pub(crate) fn may_be_driver(&self, framework: &str, executor: &str, source: IpAddr) -> bool {
        let run = self.frameworks.get(framework).and_then(|it| it.executors.get(executor));
        !(self.authenticates_executors && run.is_some_and(|it| it.is_exempt)) || self.is_own_address(source)
    }

    /// Whether a request from `source` may be that of an exempt executor that is starting.
    pub(super) fn awaits_exempt_executor(&self, source: IpAddr) -> bool {
        let mut runs = self.frameworks.values().flat_map(|it| it.executors.values());
        self.is_own_address(source)
            && runs.any(|it| it.kind == ExecutorKind::Custom && it.is_exempt && !it.is_subscribed)
    }

    fn is_own_address(&self, source: IpAddr) -> bool {
        source == IpAddr::from([127, 0, 0, 1])
            || source == self.config.ip
            || Upid::parse(&self.pid).is_some_and(|it| source == *it.address.ip())
    }

    /// For the last status of a task whose executor was rejected and has not subscribed since.
    pub(super) fn rejection_of_executor(&self, framework: &str, task: &str) -> Option<String> {
        let executor = self.task_index.get(&(framework.to_owned(), task.to_owned()))?;
        let known = self.frameworks.get(framework)?;
        let run = known.executors.get(executor).filter(|it| it.was_rejected)?;
        let remedy = match (run.is_exempt, &known.info.principal) {
            (true, _) => "Its exemption holds only on the agent's own addresses".to_owned(),
            (false, Some(principal)) if self.has_issued_credential() => {
                format!("If it cannot, run `mesoraft identities update {principal} --executor_tokens=false`")
            }
            (false, _) => format!("If it cannot, give the framework the label {EXECUTOR_TOKENS_LABEL}=false"),
        };
        Some(format!(
            "The agent rejected the executor because it did not send its authentication token. {remedy}"
        ))
    }

    fn has_issued_credential(&self) -> bool {
        let credential = self.config.credential.as_ref();
        credential.is_some_and(|it| it.has_secret_prefix(Secrets::PREFIX))
    }
}
