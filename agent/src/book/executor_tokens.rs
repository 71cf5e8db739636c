//! Who may speak for a custom executor under `--authenticate_http_executors`, and at a port without authentication.

use std::net::IpAddr;

use authorization::executor_user;
use enrollment::{EXECUTOR_TOKENS_LABEL, Secrets};
use libprocess::{Token, Upid};
use proto::v1::FrameworkInfo;
use seams::Stranger;

use super::{Book, ExecutorKind, Refusal};

/// What a caller shows.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Proof {
    pub(crate) token: Option<Token>,
    pub(crate) source: IpAddr,
    /// At a port without authentication: the caller is neither root nor the agent's user.
    pub(crate) stranger: Option<Stranger>,
    /// More than the executors' calls lack authentication.
    pub(crate) is_port_open: bool,
}

/// Whether the executors of this framework need no tokens.
pub(super) fn is_exempt(framework: &FrameworkInfo) -> bool {
    let mut labels = framework.labels.iter().flat_map(|it| &it.labels);
    labels.any(|it| it.key == EXECUTOR_TOKENS_LABEL && it.value() == "false")
}

impl Book {
    pub(crate) fn authenticates_executors(&self) -> bool {
        self.authenticates_executors
    }

    /// False for a stranger that neither has the executor's token nor runs as its user.
    pub(crate) fn is_user_of(&self, framework: &str, executor: &str, proof: Proof) -> bool {
        let Some(stranger) = proof.stranger else { return true };
        let known = self.frameworks.get(framework);
        let run = known.and_then(|it| Some((it.executors.get(executor)?, &it.info)));
        run.is_some_and(|(run, framework)| {
            (run.token.is_some() && run.token == proof.token)
                || stranger
                    .uid
                    .is_some_and(|uid| crate::user::has_uid(executor_user(&run.info, framework), uid))
        })
    }

    /// Errors: the call lacks the token of the executor that it names. One that an earlier release started has none and needs
    /// none. One that is exempt needs none on this host.
    pub(crate) fn authenticate_executor(
        &mut self,
        framework: &str,
        executor: &str,
        proof: Proof,
    ) -> Result<(), Refusal> {
        if let Some(stranger) = proof.stranger.filter(|_| !self.is_user_of(framework, executor, proof)) {
            return Err(Refusal(403, stranger.rejection()));
        }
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

    /// Whether a message may be that of a v0 executor that has registered. One that did so before the flag was set may be
    /// anywhere.
    pub(crate) fn may_be_driver(&self, framework: &str, executor: &str, proof: Proof) -> bool {
        let run = self.frameworks.get(framework).and_then(|it| it.executors.get(executor));
        let is_anywhere = !(self.authenticates_executors && run.is_some_and(|it| it.is_exempt));
        (is_anywhere || self.is_own_address(proof.source)) && self.is_user_of(framework, executor, proof)
    }

    /// Whether a request may be that of a starting executor that needs no token.
    pub(super) fn awaits_executor(&self, proof: Proof) -> bool {
        let is_open = proof.is_port_open && proof.stranger.is_some() && !self.authenticates_executors;
        let mut runs = self
            .frameworks
            .iter()
            .flat_map(|(id, it)| it.executors.iter().map(move |run| (id, run)));
        (is_open || self.is_own_address(proof.source))
            && runs.any(|(framework, (executor, run))| {
                let is_starting = run.kind == ExecutorKind::Custom && !run.is_subscribed;
                is_starting && (is_open || run.is_exempt) && self.is_user_of(framework, executor, proof)
            })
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
