//! Joins, moves, departures, renewals, revocations and rotations of the authority during the faults, as in `docs/security/identities.md`.
//!
//! The cluster adopts its CAs before the faults. Its agents get certificates with a framework's token and keep their shared
//! credential, because the run marks them gone and brings them back, which a machine's identity is there to prevent.

use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use client::{Encoding, Operator};
use enrollment::{Bundle, Call, Claim, Identity, Overview, Role};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::certificates::Holder;
use super::{Security, secrets};
use crate::run::arena::Arena;
use crate::run::faults::FaultError;

/// For each operation, from the end of the faults. They may keep the cluster without a leader for any time.
const LIMIT: Duration = Duration::from_secs(180);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Labels for machines; nothing connects to them.
const MASTERS: Ipv4Addr = Ipv4Addr::new(127, 254, 0, 0);
const VISITORS: Ipv4Addr = Ipv4Addr::new(127, 253, 0, 0);
const WANDERERS: Ipv4Addr = Ipv4Addr::new(127, 252, 0, 0);

pub(in crate::run) struct Identities<'a> {
    arena: &'a Arena,
    security: &'a Security,
}

impl<'a> Identities<'a> {
    /// `None` unless the cluster is secured, and all its binaries issue identities.
    pub(in crate::run) fn of(arena: &'a Arena) -> Option<Self> {
        let security = arena
            .cluster
            .security
            .as_ref()
            .filter(|_| arena.config.other_program.is_none())?;
        Some(Identities { arena, security })
    }

    pub(in crate::run) async fn adopt(&self) -> Result<()> {
        let (pki, keys) = (self.security.path("pki"), self.security.path(secrets::KEYS));
        self.operate(&["identities", "adopt", "--dir", &pki, "--secrets_key", &keys])
            .await?;
        for (number, (holder, _)) in (1..).zip(self.holders().await) {
            self.join(number, &holder).await?;
        }
        Ok(())
    }

    /// Each with whether a process renews it. The harness is last, so that a rotation waits for the others.
    async fn holders(&self) -> Vec<(Holder, bool)> {
        let mut holders = vec![(Holder::operator(), false)];
        for master in &self.arena.cluster.masters {
            holders.push((Holder::master(master), master.pid().await.is_some()));
        }
        for agent in self.arena.cluster.all_agents() {
            holders.push((Holder::agent(agent), agent.pid().await.is_some()));
        }
        holders.push((Holder::harness(), false));
        holders
    }

    async fn command(&self, arguments: &[&str]) -> Result<String> {
        let said = self.arena.cluster.command(arguments).await?;
        ensure!(said.well, "'mesoraft {}' failed: {}", arguments[0], said.text);
        Ok(said.output)
    }

    async fn operate(&self, arguments: &[&str]) -> Result<String> {
        self.command(&[arguments, &["--master", &self.arena.masters.texts().join(",")]].concat())
            .await
    }

    async fn join_with(&self, token: &[&str], name: &str, flags: &[&str]) -> Result<()> {
        let token = self.operate(&[&["tokens", "create"], token].concat()).await?;
        self.command(
            &[
                &["join", &token, "--timeout=5secs", "--dir", &self.security.path(name)],
                flags,
            ]
            .concat(),
        )
        .await
        .map(drop)
    }

    /// For a holder that has joined, this renews its certificates and its list of masters.
    async fn join(&self, number: u32, holder: &Holder) -> Result<()> {
        let (name, hosts) = (&*holder.name, holder.hosts.as_deref().unwrap_or_default());
        match holder.kind {
            "master" => {
                self.join_with(&["master"], name, &["--ip", &nth(MASTERS, number), "--hosts", hosts])
                    .await
            }
            "agent" => {
                self.join_with(&["framework", name, "--addresses", hosts], name, &[])
                    .await
            }
            _ => self.join_with(&["operator", "chaos"], name, &[]).await,
        }
    }

    async fn refresh(&self, name: &str) -> Result<()> {
        self.command(&["identities", "renew", "--tls_dir", &self.security.path(name)])
            .await
            .map(drop)
    }

    /// The masters see its requests come from elsewhere, as behind NAT.
    async fn join_at(&self, name: &str, address: &str) -> Result<Identity> {
        let token = ["agent", "--addresses", address];
        self.join_with(&token, name, &["--ip", address]).await?;
        ensure!(self.is_accepted(name).await?, "the masters reject {name}");
        Ok(self.bundle(name)?.identity)
    }

    /// A new machine joins, leaves, joins again, and is revoked. Its former identities, and that of the first machine, must
    /// then stay out.
    pub(super) async fn visit(&self, round: u32, faults_end: &CancellationToken) -> Result<(), FaultError> {
        let (name, again) = (&format!("visitor-{round}"), &format!("visitor-{round}-again"));
        let address = &nth(VISITORS, round);
        retry("a join", faults_end, || self.join_at(name, address)).await?;
        retry("a departure", faults_end, || self.leave(name)).await?;
        self.expect_rejection(name, faults_end).await?;
        retry("a join after a departure", faults_end, || self.join_at(again, address)).await?;
        let revocation = ["identities", "revoke", address];
        retry("a revocation", faults_end, || self.operate(&revocation)).await?;
        for name in [name, again, "visitor-1-again"] {
            self.expect_rejection(name, faults_end).await?;
        }
        Ok(())
    }

    /// One machine changes its address, at least once and until `faults_end`. Returns how often. Each move waits for a leader
    /// that lasts 30 s, so the rounds must not wait for it.
    pub(super) async fn wander(&self, faults_end: &CancellationToken) -> Result<usize, FaultError> {
        let (first, mut moves) = (&nth(WANDERERS, 1), 0);
        let joined = retry("a join", faults_end, || self.join_at("wanderer", first)).await?;
        while moves == 0 || !faults_end.is_cancelled() {
            moves += 1;
            let address = &nth(WANDERERS, moves + 1);
            let moved = retry("a change of address", faults_end, || self.join_at("wanderer", address)).await?;
            if moved.id != joined.id || moved.address != address.parse().ok() {
                let (old, new) = (joined.id, moved.id);
                let sentence = format!(
                    "identity {old} moved to {address}, and became {new} of {}",
                    moved.principal
                );
                return Err(FaultError::Defect(sentence));
            }
        }
        Ok(moves as usize)
    }

    /// The request of `mesoraft leave`, which itself needs an installed service.
    async fn leave(&self, name: &str) -> Result<()> {
        let (bundle, mut claim) = (self.bundle(name)?, Claim::default());
        (claim.role, claim.identity, claim.secret) = (Role::Agent, Some(bundle.identity), bundle.secret);
        let pending: Option<String> = self.masters().enrollment(&Call::Leave(claim, false)).await??;
        pending.map_or(Ok(()), |it| bail!(it))
    }

    async fn expect_rejection(&self, name: &str, faults_end: &CancellationToken) -> Result<(), FaultError> {
        match retry("the rejection of a former machine", faults_end, || {
            self.is_accepted(name)
        })
        .await?
        {
            true => Err(FaultError::Defect(format!(
                "{name} has left or was revoked, but the masters still accept it"
            ))),
            false => Ok(()),
        }
    }

    fn bundle(&self, name: &str) -> Result<Bundle> {
        let file = self.security.directory.join(name).join(Bundle::FILE);
        Ok(serde_json::from_slice(&std::fs::read(file)?)?)
    }

    /// Without the command, because its list of masters and its CA may be outdated.
    async fn is_accepted(&self, name: &str) -> Result<bool> {
        let Bundle { identity, secret, .. } = self.bundle(name)?;
        let refresh = Call::Refresh {
            identity,
            secret,
            requests: None,
        };
        Ok(self.masters().enrollment::<Bundle>(&refresh).await?.is_ok())
    }

    fn masters(&self) -> Operator {
        Operator::new(&self.arena.masters, Encoding::Json, self.arena.masters.seams())
    }

    /// Running masters and agents have to renew their certificates by themselves.
    pub(super) async fn rotate(&self, faults_end: &CancellationToken) -> Result<(), FaultError> {
        let call = |call: Call| async move { anyhow::Ok(self.masters().enrollment::<Overview>(&call).await??) };
        let generation = retry("a read of the authority", faults_end, || call(Call::Overview))
            .await?
            .generation;
        retry("the start of a rotation", faults_end, || call(Call::Rotate(generation))).await?;
        let step = || async {
            self.renew_idle_holders().await?;
            match call(Call::Overview).await? {
                state if state.is_rotating => bail!("it waits for {}", state.pending.join(", ")),
                _ => Ok(()),
            }
        };
        retry("the rotation of the authority", faults_end, step).await
    }

    async fn renew_idle_holders(&self) -> Result<()> {
        for (number, (holder, is_running)) in (1..).zip(self.holders().await) {
            if !is_running && self.refresh(&holder.name).await.is_err() {
                // All masters that it knows may have been replaced.
                self.join(number, &holder).await?;
            }
        }
        Ok(())
    }
}

fn nth(first: Ipv4Addr, number: u32) -> String {
    Ipv4Addr::from_bits(first.to_bits() + number).to_string()
}

async fn retry<T, F: Future<Output = Result<T>>>(
    what: &str,
    faults_end: &CancellationToken,
    attempt: impl Fn() -> F,
) -> Result<T, FaultError> {
    let mut calm_since = None;
    loop {
        let error = match attempt().await {
            Ok(value) => return Ok(value),
            Err(error) => error,
        };
        tracing::info!("retrying {what}: {error:#}");
        if faults_end.is_cancelled() && calm_since.get_or_insert_with(tokio::time::Instant::now).elapsed() > LIMIT {
            return Err(FaultError::Defect(format!(
                "{what} does not succeed within {LIMIT:?} after the faults: {error:#}"
            )));
        }
        sleep(RETRY_PAUSE).await;
    }
}
