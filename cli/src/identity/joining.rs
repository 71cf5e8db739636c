//! The client's side of a join: verifies the masters with a token, and only then sends its secret.

use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use client::{Encoding, MasterList, Operator, OperatorError};
use enrollment::{Admission, Call, Claim, Denial, Join, JoinToken, Role, SECOND, Trust};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use seams::Seams;
use seams::address::{host, target};
use serde::de::DeserializeOwned;
use tempfile::NamedTempFile;
use tokio::time::{Instant, sleep, timeout};

use super::renewal::BRIEF_TIMEOUT;
use super::{IdentityDir, now};
use crate::output::{complain, say};
use crate::{private, tls_flags};

const CLOCK_DIFFERENCE_MAX: u64 = 60 * SECOND;
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);

/// The root that a token pins, with the unverified response that has it.
type Found = (String, Trust);

/// A verified connection to the cluster of a token or of an identity.
pub(crate) struct Session {
    pub(crate) token: Option<JoinToken>,
    pub(crate) trust: Trust,
    pub(crate) deadline: Instant,
    /// The given addresses that are not those of a master.
    gateways: Vec<String>,
    masters: Operator,
    _root: Option<NamedTempFile>,
}

/// Where to look for the masters.
#[derive(Clone, Default)]
pub(crate) struct Contacts {
    /// `--master`, which takes the place of a token's addresses.
    pub(crate) given: Vec<String>,
    /// What the machine has learned since an earlier join.
    pub(crate) known: Vec<String>,
    /// Keeps it from returning to a cluster that its own has replaced.
    pub(crate) lineage: Vec<String>,
}

pub(crate) fn deadline_after(limit: Duration) -> Result<Instant> {
    Instant::now().checked_add(limit).context("--timeout is too long")
}

impl Session {
    pub(crate) async fn open(token: JoinToken, contacts: &Contacts, deadline: Instant) -> Result<Session> {
        let listed = if contacts.given.is_empty() {
            &token.masters
        } else {
            &contacts.given
        };
        let (root, claimed) = find_root(&token, listed, contacts, deadline).await?;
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
        let seams = tls_flags::secured(
            Seams::real(),
            Some(tls::Settings::api(None, Some(file.path().to_owned()))),
        )?;
        let gateways = name_gateways(&contacts.given, &claimed.masters, &seams).await;
        let mut addresses = [&listed[..], &contacts.known].concat();
        addresses.retain(|it| gateways.iter().all(|gateway| target(gateway) != it));
        addresses.extend(gateways.iter().cloned());
        let masters = operator(
            parse(&addresses)?.with_lineage(&claimed.lineage, None),
            &seams,
            deadline,
        );
        Ok(Session {
            trust: call(&masters, &Call::Trust, deadline).await??,
            token: Some(token),
            deadline,
            gateways,
            masters,
            _root: Some(file),
        })
    }

    /// Without a token, which yields no further identity.
    pub(crate) async fn resume(directory: &IdentityDir, contacts: &Contacts, deadline: Instant) -> Result<Session> {
        let (bundle, ca_file) = (directory.require_bundle()?, directory.file("ca.pem"));
        let seams = tls_flags::secured(Seams::real(), Some(tls::Settings::api(None, Some(ca_file))))?;
        let gateways = match contacts.given.is_empty() {
            true => bundle.gateways,
            false => name_gateways(&contacts.given, &bundle.masters, &seams).await,
        };
        let addresses = [&gateways[..], &contacts.given, &contacts.known, &bundle.masters].concat();
        let masters = parse(&addresses)?.with_lineage(&contacts.lineage, Some(BRIEF_TIMEOUT));
        let masters = operator(masters, &seams, deadline);
        let trust: Trust = call(&masters, &Call::Trust, deadline).await??;
        Ok(Session {
            gateways: gateways.into_iter().filter(|it| !trust.masters.contains(it)).collect(),
            trust,
            token: None,
            deadline,
            masters,
            _root: None,
        })
    }

    /// Waits for what passes by itself.
    pub(crate) async fn call<T: DeserializeOwned>(&self, request: &Call) -> Result<Result<T, Denial>> {
        call(&self.masters, request, self.deadline).await
    }

    /// For [`Call::Join`] and [`Call::Inspect`].
    pub(crate) fn request(&self) -> Join {
        let mut join = Join::default();
        join.secret = self.token.as_ref().map(|it| it.secret).unwrap_or_default();
        join
    }

    /// Installs nothing. `claim` says what a directory has for a role, and `retire` is called before an identity that has ended
    /// is discarded.
    pub(crate) async fn enroll(
        &self,
        mut join: Join,
        holders: &[(Role, IdentityDir)],
        claim: impl Fn(&Role) -> Result<Claim>,
    ) -> Result<Admission> {
        for _ in 0..=holders.len() {
            (join.requests, join.claims) = (Vec::new(), Vec::new());
            for (role, directory) in holders {
                directory.create_seed()?;
                join.requests.push((role.clone(), directory.requests(role)?));
                join.claims.push(claim(role)?);
            }
            match self.call(&Call::Join(join.clone())).await? {
                Err(Denial::NeedsNewKey(name))
                    if let Some((role, directory)) = holders.iter().find(|(role, _)| role.name() == name)
                        // A member that was removed since the inspection still has its data, which a repeated join sets aside.
                        && (*role != Role::Master || join.node_id.is_none()) =>
                {
                    directory.discard()?;
                }
                Err(Denial::UnknownToken) if self.token.is_none() => bail!(Denial::UnknownIdentity),
                outcome => return Ok(outcome?),
            }
        }
        bail!("the masters keep asking for new keys")
    }

    /// Writes one identity, and no settings.
    pub(crate) async fn enroll_into(&self, role: &Role, directory: &IdentityDir, join: Join) -> Result<()> {
        let path = directory.path().display();
        let is_own = directory.belongs_to(&self.trust)?.unwrap_or_else(|| {
            ["config.toml", "credential"]
                .iter()
                .all(|name| !directory.file(name).exists())
        });
        ensure!(
            is_own,
            "{path} holds the settings of another cluster; choose another --dir"
        );
        let other = directory.bundle()?.filter(|it| it.identity.role.name() != role.name());
        ensure!(
            other.is_none(),
            "{path} holds an identity with another role; choose another --dir"
        );
        private::create_directory(directory.path())?;
        let holders = [(role.clone(), directory.clone())];
        let admission = self.enroll(join, &holders, |role| directory.claim(role)).await?;
        let mut bundle = admission
            .bundles
            .into_iter()
            .next()
            .context("the response has no identity")?;
        bundle.gateways.clone_from(&self.gateways);
        directory.install(&bundle)?;
        say(&format!(
            "{path} has the credential and the certificates of {}",
            bundle.identity.principal
        ));
        Ok(())
    }
}

impl IdentityDir {
    /// Whether the directory is of that cluster; `None` if it is of none.
    pub(crate) fn belongs_to(&self, cluster: &Trust) -> Result<Option<bool>> {
        if let Some(bundle) = self.bundle()? {
            return Ok(Some(bundle.cluster_uid == cluster.cluster_uid));
        }
        Ok(private::read(&self.file("ca.pem"))?.map(|text| cluster.roots.iter().any(|root| text.contains(root))))
    }
}

fn parse(addresses: &[String]) -> Result<MasterList> {
    Ok(addresses.join(",").parse()?)
}

fn operator(masters: MasterList, seams: &Seams, deadline: Instant) -> Operator {
    let masters = masters.with_network(seams.network.clone());
    let limit = deadline
        .saturating_duration_since(Instant::now())
        .clamp(BRIEF_TIMEOUT, ATTEMPT_TIMEOUT);
    Operator::new(&masters, Encoding::Json, seams.clone()).with_limit(limit)
}

/// Fetches the root that the token pins, without verification. Another cluster may respond at some of the addresses, so each
/// is asked by itself.
async fn find_root(token: &JoinToken, listed: &[String], contacts: &Contacts, deadline: Instant) -> Result<Found> {
    let addresses = &[listed, &contacts.known].concat();
    let seams = &tls_flags::unverified()?;
    let all = addresses.join(",");
    crate::ports::check_masters(&all.parse::<MasterList>()?.with_network(seams.network.clone())).await?;
    let ask = async |address: String| -> Result<Trust> {
        let master = parse(&[address])?.with_lineage(&contacts.lineage, Some(Duration::ZERO));
        Ok(call(&operator(master, seams, deadline), &Call::Trust, deadline).await??)
    };
    let endpoints = seams::address::expand(&*seams.network, addresses).await;
    // A name that does not resolve yet is tried again.
    let endpoints = std::collections::BTreeSet::from_iter(endpoints.into_iter().chain(addresses.iter().cloned()));
    let (mut responses, mut failures) = (FuturesUnordered::from_iter(endpoints.into_iter().map(ask)), Vec::new());
    let pinned = |trust: Trust| Some((token.pinned_root(&trust)?.clone(), trust));
    while let Some(response) = responses.next().await {
        match response.map(pinned) {
            Ok(Some(first)) => {
                let others = responses.take_until(sleep(BRIEF_TIMEOUT)).collect::<Vec<_>>().await;
                let mut others = others.into_iter().flatten().filter_map(pinned);
                return others.try_fold(first, |one, other| choose(one, other, listed, contacts));
            }
            Ok(None) => {}
            Err(error) => failures.push(error),
        }
    }
    // A master that was ignored says more than one that is silent.
    let failure = failures.into_iter().max_by_key(|it| it.to_string().len());
    Err(failure.unwrap_or_else(|| {
        anyhow!("the token is for another cluster than the one at {all}: its authority has another fingerprint")
    }))
}

/// A restore has the same root as the cluster that it has replaced, and may be a trial. It is meant if it has all `listed`
/// addresses. The other one may still list them all, so only `--master` chooses that.
fn choose(one: Found, other: Found, listed: &[String], contacts: &Contacts) -> Result<Found> {
    let (first, second) = (&one.1.lineage, &other.1.lineage);
    if first == second || first.len().max(second.len()) < 2 {
        return Ok(one);
    }
    let is_later = second.len() < 2 || first.get(1) == second.first();
    let (restore, former) = if is_later { (one, other) } else { (other, one) };
    let is_listed = |(_, trust): &Found| listed.iter().all(|it| trust.masters.contains(it));
    if is_listed(&restore) {
        return Ok(restore);
    }
    ensure!(
        is_listed(&former) && !contacts.given.is_empty(),
        "a cluster and its restore both respond, with the masters {} and {}; choose one with --master",
        former.1.masters.join(","),
        restore.1.masters.join(",")
    );
    Ok(former)
}

/// The given addresses that are not those of `masters`. A tunnel gets the name of the master behind it, as in `name@host:port`.
async fn name_gateways(given: &[String], masters: &[String], seams: &Seams) -> Vec<String> {
    let mut gateways = Vec::new();
    for address in given.iter().filter(|it| !masters.contains(it)) {
        let mut chosen = address.clone();
        let named = masters.iter().map(|it| format!("{}@{}", host(it), target(address)));
        for candidate in [address.clone()].into_iter().chain(named) {
            if let Ok(Ok(_)) = timeout(BRIEF_TIMEOUT, seams.network.connect(&candidate)).await {
                chosen = candidate;
                break;
            }
        }
        gateways.push(chosen);
    }
    gateways
}

/// Waits for what passes by itself: at boot, the network or the masters may not be up yet.
async fn call<T: DeserializeOwned>(masters: &Operator, call: &Call, deadline: Instant) -> Result<Result<T, Denial>> {
    let mut reported = String::new();
    loop {
        let outcome = masters.enrollment(call).await;
        let reason = match &outcome {
            Ok(Err(denial)) if denial.is_temporary() && Instant::now() < deadline => denial.to_string(),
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
