//! The facts that `plan` decides on.

use std::net::Ipv4Addr;

use anyhow::{Context, Result};
use enrollment::{Call, Claim, Inspection, Join, Role, Trust};

use super::machine::Machine;
use super::plan::{Cluster, Local, Locals, Origin, ROLES};
use super::service::Service;
use crate::identity::IdentityDir;
use crate::identity::joining::Session;

/// `cluster` is the one that the machine is to belong to; it is empty for a new one.
pub(super) fn read(machine: &Machine, address: Ipv4Addr, cluster: &Trust) -> Result<Locals> {
    let mut locals = Locals::default();
    for (local, role) in locals.iter_mut().zip(ROLES) {
        *local = machine.service(role)?.describe(address, cluster)?;
    }
    Ok(locals)
}

/// Fills in the standings.
pub(super) async fn consult(
    machine: &Machine,
    address: Ipv4Addr,
    session: &Session,
    locals: &mut Locals,
) -> Result<Cluster> {
    // A claim has the password, which is not for another cluster.
    if locals.iter().any(|it| it.origin == Origin::Foreign) {
        return Ok(Cluster::Unreached);
    }
    let mut join = request(machine, address, session)?;
    for local in locals.iter() {
        let mut claim = machine.service(local.role.clone())?.claim()?;
        claim.voucher.take_if(|_| local.origin == Origin::Left);
        join.claims.push(claim);
    }
    let inspection: Inspection = session.call(&Call::Inspect(join)).await??;
    for (local, standing) in locals.iter_mut().zip(inspection.standings) {
        local.standing = standing;
    }
    Ok(Cluster::Reached(inspection.token))
}

/// Without claims and certificate requests.
pub(super) fn request(machine: &Machine, address: Ipv4Addr, session: &Session) -> Result<Join> {
    let (mut join, master) = (session.request(), machine.service(Role::Master)?);
    join.address = Some(address);
    join.hosts = master.hosts(address)?;
    if master.has_data() {
        let recorded = master.data().owner()?.and_then(|it| it.bundle.identity.node_id);
        let configured = master.settings.parsed("node_id")?.or(master.has_cluster().then_some(1));
        join.node_id = recorded.or(configured);
    }
    Ok(join)
}

impl Service<'_> {
    fn describe(&self, address: Ipv4Addr, cluster: &Trust) -> Result<Local> {
        let identity = self.identity.bundle()?.map(|it| it.identity);
        let owner = self.owner_of_data()?;
        let mut addresses = identity.iter().filter_map(|it| it.address).chain(self.advertised_ip()?);
        Ok(Local {
            role: self.role.clone(),
            origin: self.origin(cluster)?,
            has_identity: identity.is_some(),
            is_enrolled: identity.as_ref().is_some_and(|it| it.enrolled_at != 0),
            is_configured: self.is_configured(),
            has_data: self.has_data(),
            is_recoverable: owner.as_ref().is_some_and(|it| it.bundle.authority.is_some()),
            is_running: self.role.is_service() && self.is_running()? && self.can_listen()?,
            has_moved: addresses.any(|it| it != address),
            is_spare: self.is_set("spare") || owner.is_some_and(|it| it.settings.contains_key("spare")),
            standing: enrollment::Standing::default(),
        })
    }

    fn origin(&self, cluster: &Trust) -> Result<Origin> {
        let directory = self
            .settings
            .get("tls_dir")
            .map_or_else(|| self.identity.clone(), IdentityDir::new);
        let owner = self.owner_of_data()?;
        let of_data = owner
            .as_ref()
            .map(|it| it.bundle.cluster_uid == cluster.cluster_uid && !cluster.cluster_uid.is_empty());
        Ok(match (directory.belongs_to(cluster)?, of_data) {
            (Some(false), _) => Origin::Foreign,
            (_, Some(false)) if owner.is_some_and(|it| it.has_left) => Origin::Left,
            (_, Some(false)) => Origin::Foreign,
            (Some(true), _) | (_, Some(true)) => Origin::Own,
            (None, None) if self.has_cluster() => Origin::Foreign,
            (None, None) if self.has_data() => Origin::Unknown,
            (None, None) => Origin::Own,
        })
    }

    pub(super) fn claim(&self) -> Result<Claim> {
        let mut claim = self.identity.claim(&self.role)?;
        claim.port = self.advertised_port()?;
        if self.role == Role::Agent && self.has_data() {
            claim.voucher = self.data().owner()?.and_then(|it| it.bundle.voucher);
            claim.agent_id = agent::storage::agent_id(&self.work_dir())
                .with_context(|| format!("cannot read {}", self.data_dir().display()))?;
        }
        Ok(claim)
    }

    /// The further names under which a master is reached at `address`. Those of an earlier `--hosts` stay until the next.
    pub(super) fn hosts(&self, address: Ipv4Addr) -> Result<Vec<String>> {
        let identity = self.identity.bundle()?.map(|it| it.identity).unwrap_or_default();
        let further = if self.machine.hosts.is_empty() {
            &identity.hosts
        } else {
            &self.machine.hosts
        };
        let own_entry = format!("{}=", self.settings.get("node_id").unwrap_or("1"));
        let initial = self
            .settings
            .get("initial_cluster")
            .and_then(|it| it.split(',').find_map(|it| it.trim().strip_prefix(&own_entry)));
        let raft = self
            .settings
            .get("raft_advertise")
            .or(initial)
            .map(seams::address::host);
        let mut hosts = Vec::from_iter(self.settings.get("hostname").into_iter().chain(raft).map(str::to_owned));
        hosts.extend(further.iter().cloned());
        // A former address must not stay in the certificate.
        let own = Vec::from_iter(
            [Some(address), identity.address, self.advertised_ip()?]
                .iter()
                .flatten()
                .map(Ipv4Addr::to_string),
        );
        hosts.retain(|it| self.machine.hosts.contains(it) || !own.contains(it));
        hosts.sort();
        hosts.dedup();
        tls::pki::check_hosts(&hosts)?;
        Ok(hosts)
    }
}
