//! Keeps an identity's certificates, CAs and list of masters current. A holder authenticates with its secret, so this also
//! works after its certificates have expired.

use std::fs::File;
use std::net::SocketAddrV4;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use client::{MasterList, Operator};
use enrollment::{Bundle, Call, Change, Denial, Identity, Role};
use master_server::SecretsKeys;
use seams::RecurringBy;
use seams::address::{host, is_port_name, port_name};
use tokio::sync::oneshot;

use super::{IdentityDir, issuer, lists, lists_address, now, verify};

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

/// Whether certificates for `own` would lack something of `next`, or be rejected.
fn is_outdated(own: &Bundle, next: &Bundle) -> bool {
    (own.identity.generation, own.moves, &own.identity.hosts)
        != (next.identity.generation, next.moves, &next.identity.hosts)
        || (own.identity.role == Role::Master && own.names != next.names)
}

fn is_at(bundle: &Bundle, location: SocketAddrV4) -> bool {
    let mut ports = bundle.identity.hosts.iter().filter(|it| is_port_name(it));
    bundle.identity.address == Some(*location.ip()) && ports.all(|it| *it == port_name(location))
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
        let mut next = self
            .follow(&masters, &own, masters.enrollment(&call(None)).await?)
            .await?;
        if next.version < own.version
            && let Some((keys, authority)) = keys.zip(own.authority.clone())
        {
            issuer::bootstrap(&masters, keys, &[Change::SetAuthority(authority)]).await?;
            return Ok(PAUSE_MIN);
        }
        if next.identity.generation < own.identity.generation {
            bail!("the masters were restored with an earlier authority; run `mesoraft join` with a new token");
        }
        if own.lineage.first().is_some_and(|it| next.lineage.first() != Some(it)) && !self.may_follow(&own, &next) {
            bail!(
                "a restore has responded, of which this machine's master is not a member; to become one, run `mesoraft join` with a new token"
            );
        }
        let renews = own.certificates.is_some() && (is_due(&own) || is_outdated(&own, &next));
        if renews {
            next = masters
                .enrollment(&call(Some(self.requests(&own.identity.role)?)))
                .await??;
            tracing::info!(generation = next.identity.generation, "renewed the certificates");
        } else {
            next.certificates.clone_from(&own.certificates);
        }
        next.gateways.clone_from(&own.gateways);
        self.update(&own, &next)?;
        self.data.iter().try_for_each(|it| it.keep_current(&next))?;
        Ok(if renews {
            PAUSE_MIN
        } else {
            Duration::from_micros(next.interval)
        })
    }

    /// Whether the identity may turn to a restore. A master's, and root's beside it, stay with the cluster of that master's log,
    /// which may only be waiting for its quorum.
    fn may_follow(&self, own: &Bundle, restore: &Bundle) -> bool {
        let is_voter = |master: &Identity| {
            let address = master.node_id.and_then(|id| restore.voters.get(&id));
            address.is_some_and(|address| master.hosts.iter().any(|it| it == host(address)))
        };
        match own.identity.role {
            Role::Master => is_voter(&own.identity),
            Role::Operator => self
                .master_beside(own)
                .is_none_or(|(_, master)| is_voter(&master.identity)),
            _ => true,
        }
    }

    /// Moves the identity to where its service is, unless the response to a refresh shows it there.
    async fn follow(&self, masters: &Operator, own: &Bundle, refreshed: Result<Bundle, Denial>) -> Result<Bundle> {
        let role = &own.identity.role;
        let is_elsewhere = |location: &SocketAddrV4| match &refreshed {
            Ok(bundle) => matches!(role, Role::Master | Role::Agent) && !is_at(bundle, *location),
            // Another machine may have taken its address.
            Err(denial) => *role == Role::Agent && *denial == Denial::Revoked,
        };
        let Some(location) = self.location.filter(is_elsewhere) else {
            return Ok(refreshed?);
        };
        let moved = masters
            .enrollment(&Call::Move(*location.ip(), self.claim(role)?))
            .await?;
        Ok(match (moved, refreshed) {
            // A master may be reached at any of its hosts.
            (Err(_), Ok(bundle)) if bundle.identity.hosts.contains(&location.ip().to_string()) => bundle,
            (moved, _) => moved.with_context(|| format!("cannot move the identity to {}", location.ip()))?,
        })
    }

    /// Whether its service has started at an address for which it has no certificate.
    pub(crate) fn has_moved(&self) -> bool {
        let bundle = self.bundle().ok().flatten();
        self.location
            .zip(bundle)
            .is_some_and(|(location, it)| it.identity.role == Role::Agent && !is_at(&it, location))
    }

    /// Renews expired certificates before an agent loads them, and waits for those of a new address. Otherwise the background
    /// renewal does without a leader. Returns whether the agent was marked gone.
    pub(crate) async fn prepare_start(&self) -> bool {
        let mut failures = RecurringBy::default();
        while let Err(error) = self.refresh(None, BRIEF_TIMEOUT).await {
            if failures.is_due_at_once(&error.downcast_ref::<Denial>().map(Denial::to_string)) {
                tracing::warn!("cannot refresh the identity: {error:#}");
            }
            if is_gone(&error) || !self.has_moved() {
                return is_gone(&error);
            }
            tokio::time::sleep(PAUSE_MIN).await;
        }
        false
    }

    /// For a master, whose Raft port needs valid certificates for its address before there can be a leader.
    pub(crate) fn renew_alone(&self, keys: &SecretsKeys) -> Result<()> {
        let former = self.require_bundle()?;
        let mut bundle = former.clone();
        let address = self.location.map(|it| it.ip().to_string());
        bundle
            .identity
            .hosts
            .extend(address.filter(|it| !former.identity.hosts.contains(it)));
        if let Some(authority) = bundle
            .authority
            .as_ref()
            .filter(|_| is_due(&former) || is_outdated(&former, &bundle))
        {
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
                    let is_awaited = error.downcast_ref().is_some_and(Denial::is_temporary);
                    let alone = keys.and_then(|keys| self.renew_alone(keys).err());
                    if failures.is_due_at_once(&(error.is::<Denial>(), alone.is_some())) {
                        tracing::warn!(directory = %self.path().display(), "cannot refresh the identity; retrying: {:#}", alone.unwrap_or(error));
                    }
                    // A large fleet must not greet a new leader all at once. But it watches an address only while it is asked to.
                    let interval = self
                        .require_bundle()
                        .map_or(RETRY_PAUSE_MAX, |it| Duration::from_micros(it.interval));
                    retry_pause = (2 * retry_pause).min(interval.clamp(PAUSE_MIN, RETRY_PAUSE_MAX));
                    if is_awaited { PAUSE_MIN } else { retry_pause }
                }
            };
            tokio::time::sleep(pause.mul_f64(rand::random_range(0.75..1.25))).await;
        }
    }

    /// A client has no service, so its commands refresh it. They report an unavailable cluster themselves.
    pub(crate) async fn refresh_for_command(&self, needs_certificate: bool) -> Result<()> {
        self.learn_from_master()?;
        let (bundle, stamp) = (self.require_bundle()?, self.file("refreshed"));
        let age = stamp
            .metadata()
            .and_then(|it| it.modified())
            .ok()
            .and_then(|at| at.elapsed().ok());
        // With fewer than three masters, the cluster is probably still being installed.
        let masters = bundle.masters.len().saturating_sub(bundle.names.len());
        if !needs_certificate
            && masters >= 3
            && self.more_masters.iter().all(|it| lists_address(&bundle, it))
            && age.is_some_and(|age| age < COMMAND_INTERVAL)
        {
            return Ok(());
        }
        match needs_certificate {
            // This command may change the members, so the next one has to ask again.
            true => crate::private::remove(&stamp)?,
            false => drop(File::create(&stamp).with_context(|| format!("cannot write {}", stamp.display()))?),
        }
        self.refresh_if_available().await
    }

    /// The command goes on with what it has.
    pub(crate) fn warn_of_failed_refresh(&self, error: &anyhow::Error) {
        crate::output::complain(&format!("warning: cannot refresh {}: {error:#}", self.path().display()));
    }

    async fn refresh_if_available(&self) -> Result<()> {
        match self.refresh(None, BRIEF_TIMEOUT).await {
            Err(error) if !error.is::<client::OperatorError>() => Err(error),
            _ => Ok(()),
        }
    }

    /// Those of `masters` that remain, if they are this identity's list and some have left since it was refreshed.
    pub(crate) async fn remaining_masters(&self, masters: &MasterList) -> Result<Option<MasterList>> {
        if !self.bundle()?.is_some_and(|bundle| lists(&bundle, masters)) {
            return Ok(None);
        }
        self.refresh_if_available().await?;
        let (bundle, mut remaining) = (self.require_bundle()?, masters.addresses().to_vec());
        remaining.retain(|it| lists_address(&bundle, it));
        let has_changed = (1..masters.addresses().len()).contains(&remaining.len());
        Ok(has_changed.then(|| remaining.join(",").parse()).transpose()?)
    }

    /// Root's identity lies beside that of a master, which is kept current while nobody runs a command. That also works once
    /// there is no leader to ask.
    fn learn_from_master(&self) -> Result<()> {
        let own = self.require_bundle()?;
        let changed_at = |it: &IdentityDir| it.file(Bundle::FILE).metadata().and_then(|it| it.modified()).ok();
        let Some((_, theirs)) = self
            .master_beside(&own)
            .filter(|(master, _)| changed_at(master) > changed_at(self))
        else {
            return Ok(());
        };
        let mut next = own.clone();
        (next.masters, next.voters, next.lineage) = (theirs.masters, theirs.voters, theirs.lineage);
        // Expired certificates cannot be installed again; the refresh replaces them.
        if is_due(&own) { Ok(()) } else { self.update(&own, &next) }
    }
}

pub(crate) fn is_gone(error: &anyhow::Error) -> bool {
    error.downcast_ref() == Some(&Denial::Gone)
}
