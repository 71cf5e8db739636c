//! Keeps an identity's certificates, CAs and list of masters current. A holder authenticates with its secret, so this also
//! works after its certificates have expired.

use std::fs::File;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use enrollment::{Bundle, Call, Change, Denial};
use master_server::SecretsKeys;
use recurring::RecurringBy;
use tokio::sync::oneshot;

use super::{IdentityDir, issuer, now, verify};

const TIMEOUT: Duration = Duration::from_secs(10);
/// Where a person or the start of a service waits.
pub(crate) const BRIEF_TIMEOUT: Duration = Duration::from_secs(2);
/// Also longer than a process takes to load new files, which the next refresh confirms.
const PAUSE_MIN: Duration = Duration::from_secs(3);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(300);
const COMMAND_INTERVAL: Duration = Duration::from_secs(60);

fn is_due(bundle: &Bundle) -> bool {
    bundle.certificates.as_ref().is_some_and(|it| it.renew_at <= now()) || verify(bundle).is_err()
}

impl IdentityDir {
    /// Returns the pause before the next refresh. A master passes its keys.
    pub(crate) async fn refresh(&self, keys: Option<&SecretsKeys>, limit: Duration) -> Result<Duration> {
        let own = self.require_bundle()?;
        // `init` has not completed.
        if own.identity.enrolled_at == 0 {
            return Ok(PAUSE_MIN);
        }
        if !is_due(&own) {
            // Completes an interrupted installation, and repairs damaged files.
            self.update(&own, &own)?;
        }
        let masters = self.operator(limit)?;
        let call = |requests| Call::Refresh {
            identity: own.identity.clone(),
            secret: own.secret.clone(),
            requests,
        };
        let mut next: Bundle = masters.enrollment(&call(None)).await??;
        if next.version < own.version
            && let Some((keys, authority)) = keys.zip(own.authority.clone())
        {
            issuer::bootstrap(&masters, keys, &[Change::SetAuthority(authority)]).await?;
            return Ok(PAUSE_MIN);
        }
        if next.identity.generation < own.identity.generation {
            bail!("the masters were restored with an earlier authority; run `mesoraft join` with a new token");
        }
        let renews =
            own.certificates.is_some() && (is_due(&own) || next.identity.generation != own.identity.generation);
        if renews {
            next = masters
                .enrollment(&call(Some(self.requests(&own.identity.role)?)))
                .await??;
            tracing::info!(generation = next.identity.generation, "renewed the certificates");
        } else {
            next.certificates.clone_from(&own.certificates);
        }
        self.update(&own, &next)?;
        Ok(if renews {
            PAUSE_MIN
        } else {
            Duration::from_micros(next.interval)
        })
    }

    /// For a master, whose Raft port needs valid certificates before there can be a leader.
    pub(crate) fn renew_alone(&self, keys: &SecretsKeys) -> Result<()> {
        let former = self.require_bundle()?;
        let mut bundle = former.clone();
        if let Some(authority) = bundle.authority.as_ref().filter(|_| is_due(&bundle)) {
            let requests = self.requests(&bundle.identity.role)?;
            bundle.certificates = Some(issuer::issue(
                authority,
                &issuer::unseal(keys, authority)?,
                &bundle.identity,
                &requests,
            )?);
            tracing::info!("renewed the certificates with the local copy of the authority");
        }
        self.update(&former, &bundle)
    }

    /// Refreshes on a thread of its own, because a file may hang. The result resolves if the agent was marked gone.
    pub(crate) fn keep_current(self, keys: Option<SecretsKeys>) -> Result<oneshot::Receiver<()>> {
        let (runtime, (gone, is_gone)) = (
            tokio::runtime::Builder::new_current_thread().enable_all().build()?,
            oneshot::channel(),
        );
        let renewing = move || {
            runtime.block_on(self.refresh_until_gone(keys.as_ref()));
            // Only an agent listens.
            gone.send(()).ok();
        };
        std::thread::Builder::new()
            .name("renewal".to_owned())
            .spawn(renewing)
            .context("cannot start a thread")?;
        Ok(is_gone)
    }

    pub(crate) async fn refresh_until_gone(&self, keys: Option<&SecretsKeys>) {
        let (mut failures, mut retry_pause) = (RecurringBy::default(), PAUSE_MIN);
        loop {
            // `mesoraft join --dir` may add an identity to a directory that is in use.
            let outcome = if self.has_identity() {
                self.refresh(keys, TIMEOUT).await
            } else {
                Ok(PAUSE_MIN)
            };
            let pause = match outcome {
                Ok(pause) => {
                    retry_pause = PAUSE_MIN;
                    pause
                }
                Err(error) if is_gone(&error) => return tracing::error!("{error}"),
                Err(error) => {
                    let alone = keys.and_then(|keys| self.renew_alone(keys).err());
                    if failures.is_due_at_once(&(error.is::<Denial>(), alone.is_some())) {
                        tracing::warn!(directory = %self.path().display(), "cannot refresh the identity; retrying: {:#}", alone.unwrap_or(error));
                    }
                    // A large fleet must not greet a new leader all at once.
                    let interval = self
                        .require_bundle()
                        .map_or(RETRY_PAUSE_MAX, |it| Duration::from_micros(it.interval));
                    retry_pause = (2 * retry_pause).min(interval.clamp(PAUSE_MIN, RETRY_PAUSE_MAX));
                    retry_pause
                }
            };
            tokio::time::sleep(pause.mul_f64(rand::random_range(0.75..1.25))).await;
        }
    }

    /// A client has no service, so its commands refresh it. They report an unavailable cluster themselves.
    pub(crate) async fn refresh_for_command(&self, needs_certificate: bool) -> Result<()> {
        let (bundle, stamp) = (self.require_bundle()?, self.file("refreshed"));
        let age = stamp
            .metadata()
            .and_then(|it| it.modified())
            .ok()
            .and_then(|at| at.elapsed().ok());
        // With fewer than three masters, the cluster is probably still being installed.
        if !needs_certificate
            && bundle.masters.len() >= bundle.names.len() + 3
            && age.is_some_and(|age| age < COMMAND_INTERVAL)
        {
            return Ok(());
        }
        match needs_certificate {
            // This command may change the members, so the next one has to ask again.
            true => crate::private::remove(&stamp)?,
            false => drop(File::create(&stamp).with_context(|| format!("cannot write {}", stamp.display()))?),
        }
        match self.refresh(None, BRIEF_TIMEOUT).await {
            Err(error) if !error.is::<client::OperatorError>() => Err(error),
            _ => Ok(()),
        }
    }
}

pub(crate) fn is_gone(error: &anyhow::Error) -> bool {
    error.downcast_ref() == Some(&Denial::Gone)
}
