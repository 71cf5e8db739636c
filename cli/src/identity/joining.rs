//! The client's side of a join: verifies the masters with a token, and only then sends its secret.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use client::{Encoding, MasterList, Operator, OperatorError};
use enrollment::{Admission, Call, Denial, Join, JoinToken, Role, SECOND, Trust};
use seams::Seams;
use serde::de::DeserializeOwned;
use tempfile::NamedTempFile;
use tokio::time::{Instant, sleep};

use super::{IdentityDir, now};
use crate::output::{complain, say};
use crate::{private, tls_flags};

const CLOCK_DIFFERENCE_MAX: u64 = 60 * SECOND;
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);

/// A verified connection to the cluster of a token.
pub(crate) struct Session {
    pub(crate) token: JoinToken,
    pub(crate) trust: Trust,
    pub(crate) deadline: Instant,
    masters: Operator,
    _root: NamedTempFile,
}

impl Session {
    pub(crate) async fn open(token: JoinToken, limit: Duration) -> Result<Session> {
        let deadline = Instant::now().checked_add(limit).context("--timeout is too long")?;
        let unverified = connect(
            &token,
            tls::Settings {
                verify_server_cert: false,
                ..tls::Settings::api(None, None)
            },
        )
        .await?;
        let claimed: Trust = call(&unverified, &Call::Trust, deadline).await??;
        let root = token.pinned_root(&claimed).with_context(|| {
            format!(
                "the token is for another cluster than the one at {}: its authority has another fingerprint",
                token.masters.join(",")
            )
        })?;
        // Before the verification, which a wrong clock would fail with a misleading message.
        let difference = claimed.now.abs_diff(now());
        ensure!(
            difference <= CLOCK_DIFFERENCE_MAX,
            "this machine's clock differs from the leader's by {} s; synchronize it",
            difference / SECOND
        );
        let file = NamedTempFile::new()
            .and_then(|file| std::fs::write(&file, root).map(|()| file))
            .context("cannot write a temporary file")?;
        let masters = connect(&token, tls::Settings::api(None, Some(file.path().to_owned()))).await?;
        Ok(Session {
            trust: call(&masters, &Call::Trust, deadline).await??,
            token,
            deadline,
            masters,
            _root: file,
        })
    }

    /// Whether the directory is of this cluster; `None` if it is of none.
    pub(crate) fn owns(&self, directory: &IdentityDir) -> Result<Option<bool>> {
        if let Some(bundle) = directory.bundle()? {
            return Ok(Some(bundle.cluster_uid == self.trust.cluster_uid));
        }
        Ok(private::read(&directory.file("ca.pem"))?
            .map(|text| self.trust.roots.iter().any(|root| text.contains(root))))
    }

    /// Installs nothing. `retire` is called before the keys of an identity that has ended are replaced.
    pub(crate) async fn enroll(
        &self,
        mut join: Join,
        holders: &[(Role, IdentityDir)],
        retire: impl AsyncFn(&Role) -> Result<()>,
    ) -> Result<Admission> {
        join.secret = self.token.secret;
        for _ in 0..=holders.len() {
            join.requests = holders
                .iter()
                .map(|(role, it)| Ok((role.clone(), it.requests(role)?)))
                .collect::<Result<_>>()?;
            match call(&self.masters, &Call::Join(join.clone()), self.deadline).await? {
                Err(Denial::NeedsNewKey(name))
                    if let Some((role, directory)) = holders.iter().find(|(role, _)| role.name() == name) =>
                {
                    retire(role).await?;
                    directory.discard_keys()?;
                    join.node_id.take_if(|_| *role == Role::Master);
                }
                outcome => return Ok(outcome?),
            }
        }
        bail!("the masters keep asking for new keys")
    }

    /// Writes the token's one identity, and no settings.
    pub(crate) async fn enroll_into(&self, directory: &IdentityDir, join: Join) -> Result<()> {
        let path = directory.path().display();
        let is_own = self.owns(directory)?.unwrap_or_else(|| {
            ["config.toml", "credential"]
                .iter()
                .all(|name| !directory.file(name).exists())
        });
        ensure!(
            is_own,
            "{path} holds the settings of another cluster; choose another --dir"
        );
        let other = directory
            .bundle()?
            .filter(|it| it.identity.role.name() != self.token.role.name());
        ensure!(
            other.is_none(),
            "{path} holds an identity with another role; choose another --dir"
        );
        private::create_directory(directory.path())?;
        let admission = self
            .enroll(join, &[(self.token.role.clone(), directory.clone())], async |_| Ok(()))
            .await?;
        let bundle = admission.bundles.first().context("the response has no identity")?;
        directory.install(bundle)?;
        say(&format!(
            "{path} has the credential and the certificates of {}",
            bundle.identity.principal
        ));
        Ok(())
    }
}

async fn connect(token: &JoinToken, settings: tls::Settings) -> Result<Operator> {
    let masters = token
        .masters
        .join(",")
        .parse::<MasterList>()?
        .with_network(tls_flags::secured(Seams::real(), Some(settings))?.network);
    crate::ports::check_masters(&masters).await?;
    Ok(Operator::new(&masters, Encoding::Json, masters.seams()).with_limit(ATTEMPT_TIMEOUT))
}

/// Waits for what passes by itself: at boot, the network or the masters may not be up yet.
async fn call<T: DeserializeOwned>(masters: &Operator, call: &Call, deadline: Instant) -> Result<Result<T, Denial>> {
    let mut reported = String::new();
    loop {
        let outcome = masters.enrollment(call).await;
        let reason = match &outcome {
            Ok(Err(denial @ (Denial::RateLimited | Denial::AddressInUse(_)))) if Instant::now() < deadline => {
                denial.to_string()
            }
            Err(OperatorError::Unavailable { last, .. }) if Instant::now() < deadline => last.clone(),
            _ => return Ok(outcome?),
        };
        if reason != reported {
            complain(&format!("waiting: {reason}"));
            reported = reason;
        }
        sleep(Duration::from_millis(rand::random_range(500..3000))).await;
    }
}
