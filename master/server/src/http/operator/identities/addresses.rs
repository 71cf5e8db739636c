//! Who may have an address: a machine that moves to it, or joins at it, and what becomes of its former holders.

use std::net::{Ipv4Addr, SocketAddrV4};

use enrollment::{Arrival, Bundle, Change, Claim, Denial, Identity, Replacement, Role, Token};
use master_core::AgentId;
use seams::Peek;
use seams::address::{host, is_port_name, port_name};
use serde_json::json;

use super::presence::{Asker, Presence};
use super::{Handler, forbidden};
use crate::security::identities::{Failure, address_of, commit, known_agents};

const AGENT_PORT: u16 = 5051;
/// The defaults of the ports of a master's machine to which clients send passwords.
const MASTER_PORTS: [u16; 4] = [5050, 2181, 2281, 5060];
const MASTER_PORT_FLAGS: [&str; 5] = ["port", "advertise_port", "zk_port", "zk_tls_port", "relay_zk_port"];

/// A machine that asks for an address.
#[derive(Clone, Copy)]
pub(super) struct Applicant<'a> {
    pub(super) address: Ipv4Addr,
    /// See [`enrollment::Placement::machine`].
    pub(super) machine: &'a str,
    pub(super) token: Option<&'a Token>,
}

impl Applicant<'_> {
    pub(super) fn has_master_token(&self) -> bool {
        self.token.is_some_and(|it| it.role == Role::Master)
    }
}

impl Handler<'_> {
    /// A service has started with another address than that of its identity.
    pub(super) async fn follow(&self, address: Ipv4Addr, claim: &Claim) -> Result<Bundle, Failure> {
        let holder = self.holder_of(claim)?.ok_or(Denial::UnknownIdentity)?;
        match holder.role {
            _ if address.is_unspecified() => Err(Denial::Invalid("a machine needs an address".to_owned()))?,
            Role::Agent => self.move_agent(&holder, address, claim.port, None).await?,
            Role::Master => self.move_master(&holder, address, None).await?,
            _ => Err(forbidden("only masters and agents move by themselves"))?,
        }
        self.bundle(self.directory().live_identity(&holder.id)?, None).await
    }

    /// Does nothing if the agent is there already.
    pub(super) async fn move_agent(
        &self,
        agent: &Identity,
        address: Ipv4Addr,
        port: u16,
        token: Option<&Token>,
    ) -> Result<(), Failure> {
        let (directory, mut arrival) = (self.directory(), Arrival::default());
        let stays = agent.is_live() && agent.address == Some(address);
        if stays && !agent.hosts.iter().any(|it| is_port_name(it)) {
            return Ok(());
        }
        if let Some(denial) = self.obstacle_to_return(agent) {
            return Err(denial.into());
        }
        let machine = &directory.placement(agent).machine;
        let applicant = Applicant {
            address,
            machine,
            token,
        };
        if !stays {
            self.check_source(applicant)?;
            // Both watches have to run at once, for two agents that swap their addresses.
            let own = self.check_departure(agent).await;
            let others = self
                .vacate(applicant, &[Role::Agent], std::slice::from_ref(&agent.id))
                .await;
            arrival.replaces = own.and(others)?;
        }
        arrival.identities = vec![self.agent_at(&agent.id, applicant, port)?];
        (arrival.from, arrival.agent_ids) = (agent.address, self.agent_ids_of(agent));
        arrival.machine.clone_from(machine);
        self.commit_move(arrival).await
    }

    /// Why an agent cannot continue with its identity at any address.
    pub(super) fn obstacle_to_return(&self, agent: &Identity) -> Option<Denial> {
        let (directory, published) = (self.directory(), self.context.published.load());
        let is_gone = |id: &String| published.registry.gone_agent(&AgentId::from(id.as_str())).is_some();
        let ids = directory.placement(agent).agent_ids;
        match directory.live_identity(&agent.id).err()? {
            denial if !directory.may_move(agent) => Some(denial),
            _ => ids.iter().any(is_gone).then_some(Denial::Gone),
        }
    }

    /// Errors: the agent may still be at the address of its identity, so the caller may be a clone.
    pub(super) async fn check_departure(&self, agent: &Identity) -> Result<(), Failure> {
        let Some(former) = agent.address.filter(|_| agent.is_live()) else {
            return Ok(());
        };
        Err(match self.presence(agent, Asker::Holder).await? {
            Presence::Absent => return Ok(()),
            Presence::Present => Denial::Copy(former.to_string()),
            Presence::Undecided => Denial::Pending(format!("the agent has to be absent from {former} for 30 s")),
        })?
    }

    /// Takes the manager and the operator of its machine along. `hosts` replaces its further names.
    ///
    /// The log has rules of its own against a copy of a member, so the identity follows the member.
    pub(super) async fn move_master(
        &self,
        master: &Identity,
        address: Ipv4Addr,
        hosts: Option<&[String]>,
    ) -> Result<(), Failure> {
        let (directory, mut arrival) = (self.directory(), Arrival::default());
        let former = directory.live_identity(&master.id)?.address.unwrap_or(address);
        let kept = || {
            master
                .hosts
                .iter()
                .filter(|it| **it != former.to_string())
                .cloned()
                .collect()
        };
        let mut moved = Identity::of_machine(master.id.clone(), Role::Master, address);
        moved.hosts.extend(hosts.map_or_else(kept, <[String]>::to_vec));
        if former == address && is_same_set(&moved.hosts, &master.hosts) {
            return Ok(());
        }
        (arrival.from, arrival.machine) = (Some(former), directory.placement(master).machine);
        arrival.identities.push(moved);
        if former != address {
            self.check_member_moved(master, former, address)?;
            let companions = directory
                .on_machine(&arrival.machine)
                .filter(|it| matches!(it.role, Role::Manager | Role::Operator) && it.address == Some(former));
            let companions =
                Vec::from_iter(companions.map(|it| Identity::of_machine(it.id.clone(), it.role.clone(), address)));
            arrival.identities.extend(companions);
            let is_stranger = |it: &&Identity| it.is_live() && directory.placement(it).machine != arrival.machine;
            let stranger = directory.agent_at(address).map(|it| &**it).filter(is_stranger);
            arrival.replaces = Vec::from_iter(stranger.map(|it| self.displaced(it)));
        }
        self.commit_move(arrival).await
    }

    fn check_member_moved(&self, master: &Identity, former: Ipv4Addr, address: Ipv4Addr) -> Result<(), Failure> {
        let status = self.context.log.status().peek().clone();
        let node_id = master.node_id.unwrap_or_default();
        let has_moved = match status.address_of(node_id).map(|it| host(it).parse::<Ipv4Addr>()) {
            None => true,
            Some(Ok(present)) => present != former,
            Some(Err(_)) => !status.voters.contains_key(&node_id) || self.context.service.members.has_ip(address),
        };
        match has_moved {
            true => Ok(()),
            false => Err(Denial::Pending(format!("member {node_id} is still known at {former}")).into()),
        }
    }

    /// Stores the identity of an agent that a restore has lost. Its password has proved the address.
    pub(super) async fn readmit(&self, agent: Identity) -> Result<(), Failure> {
        let audit = || {
            self.caller
                .audit
                .describe_change("REJOIN", || json!({"principal": agent.principal}));
        };
        let Some(address) = agent.address else {
            audit();
            return commit(self.context, Change::Put(agent.clone())).await.map(drop);
        };
        let mut arrival = Arrival::default();
        let (machine, token) = (&*agent.id, None);
        let applicant = Applicant {
            address,
            machine,
            token,
        };
        arrival.replaces = self.vacate(applicant, &[Role::Agent], &[]).await?;
        // If its port is another, it asks again.
        let mut identity = self.agent_at(&agent.id, applicant, AGENT_PORT)?;
        identity.enrolled_at = agent.enrolled_at;
        (arrival.identities, arrival.machine) = (vec![identity], agent.id.clone());
        audit();
        commit(self.context, Change::Move(arrival)).await.map(drop)
    }

    async fn commit_move(&self, arrival: Arrival) -> Result<(), Failure> {
        let principals = Vec::from_iter(arrival.identities.iter().map(|it| it.principal.clone()));
        let (from, change) = (arrival.from, Change::Move(arrival));
        if !self.directory().plan(&change, self.now())?.is_empty() {
            self.caller
                .audit
                .describe_change("MOVE_IDENTITY", || json!({"from": from, "principals": principals}));
            commit(self.context, change).await?;
            tracing::info!(?from, ?principals, "moved identities");
        }
        Ok(())
    }

    /// An agent proves its address by connecting from it, unless an operator or a master vouches for it.
    pub(super) fn check_source(&self, applicant: Applicant<'_>) -> Result<(), Failure> {
        let (address, source) = (applicant.address, self.request.peer.ip());
        let listed = applicant.token.map_or(&[][..], |it| &it.addresses);
        if !listed.is_empty() && !listed.contains(&address) {
            return Err(forbidden(format!("the token is not for the address {address}")));
        }
        match self.is_vouched_for(applicant) || source == address || (source.is_loopback() && address.is_loopback()) {
            true => Ok(()),
            false => Err(forbidden(format!(
                "the request for {address} comes from {source}; behind NAT, join with a token that has --addresses={address}"
            ))),
        }
    }

    fn is_vouched_for(&self, applicant: Applicant<'_>) -> bool {
        applicant.has_master_token()
            || applicant
                .token
                .is_some_and(|it| it.addresses.contains(&applicant.address))
            || self.is_beside_own_master(applicant)
    }

    fn is_beside_own_master(&self, applicant: Applicant<'_>) -> bool {
        let directory = self.directory();
        let mut masters = directory
            .at(applicant.address)
            .filter(|it| it.is_live() && it.role == Role::Master);
        masters.any(|it| directory.placement(it).machine == applicant.machine)
    }

    /// Old tokens and settings still send their secrets to the address of a former master. There, an agent's certificate is
    /// valid only for its own port.
    pub(super) fn agent_at(&self, id: &str, applicant: Applicant<'_>, port: u16) -> Result<Identity, Failure> {
        let mut agent = Identity::of_machine(id.to_owned(), Role::Agent, applicant.address);
        if self.directory().has_had_master(applicant.address) && !self.is_vouched_for(applicant) {
            let flags = self.context.flags();
            let is_of_master = MASTER_PORTS.contains(&port)
                || MASTER_PORT_FLAGS
                    .iter()
                    .any(|flag| flags.get(flag) == Some(&port.to_string()));
            if port == 0 || is_of_master {
                return Err(forbidden(
                    "this was a master's address and port, which needs a master's token",
                ));
            }
            agent.hosts = vec![port_name(SocketAddrV4::new(applicant.address, port))];
        }
        Ok(agent)
    }

    /// The identities that have to end before the applicant can have its address for these roles. `own` are not considered.
    ///
    /// Errors: one of them is, or may be, still there.
    pub(super) async fn vacate(
        &self,
        applicant: Applicant<'_>,
        roles: &[Role],
        own: &[String],
    ) -> Result<Vec<Replacement>, Failure> {
        let (directory, address) = (self.directory(), applicant.address);
        if !applicant.has_master_token() && !self.is_beside_own_master(applicant) && self.has_member_at(address) {
            return Err(match applicant.token {
                Some(_) => forbidden("this is a master's address, which needs a master's token"),
                None => Denial::Pending(format!("{address} is the address of another machine's master")).into(),
            });
        }
        let asker = if applicant.has_master_token() {
            Asker::Owner
        } else {
            Asker::Stranger
        };
        let (mut replaces, mut obstacle) = (Vec::new(), None);
        for holder in directory.at(address).filter(|it| it.is_live() && !own.contains(&it.id)) {
            let is_own_machine = directory.placement(holder).machine == applicant.machine;
            let is_absent = match holder.role {
                _ if is_own_machine && !roles.contains(&holder.role) => continue,
                Role::Master if self.is_member(holder) => !self.is_running(holder.node_id.unwrap_or_default()).await,
                _ if is_own_machine => true,
                Role::Master if self.is_former_master(holder) => true,
                Role::Master | Role::Agent => self.presence(holder, asker).await? == Presence::Absent,
                // They are where their master is.
                _ => true,
            };
            if !is_absent {
                obstacle.get_or_insert(Denial::AddressInUse(holder.principal.clone()));
            }
            replaces.push(match holder.role == Role::Agent && !is_own_machine {
                true => self.displaced(holder),
                false => Replacement::new(&holder.id, None),
            });
        }
        obstacle.map_or(Ok(replaces), |denial| Err(denial.into()))
    }

    /// Also one that has no identity, in an adopted cluster.
    fn has_member_at(&self, address: Ipv4Addr) -> bool {
        let (text, status) = (address.to_string(), self.context.log.status().peek().clone());
        status.members().any(|(_, it)| host(it) == text)
            || self.context.service.members.has_ip(address)
            || self
                .directory()
                .at(address)
                .any(|it| it.is_live() && self.is_member(it))
    }

    /// An agent that has lost its address may turn up at another.
    fn displaced(&self, agent: &Identity) -> Replacement {
        Replacement::new(&agent.id, Some(self.agent_ids_of(agent)))
    }

    /// The known agents that the identity may register as. Once it has lost its address, those there are another's.
    pub(super) fn agent_ids_of(&self, agent: &Identity) -> Vec<String> {
        let published = self.context.published.load();
        let (registry, directory) = (&published.registry, published.registry.enrollment());
        let brought = directory.placement(agent).agent_ids;
        let address = agent
            .address
            .filter(|it| directory.agent_at(*it).is_some_and(|holder| holder.id == agent.id));
        let own = known_agents(registry).filter(|it| {
            (address.is_some() && address_of(it) == address) || brought.iter().any(|id| id == it.id.as_str())
        });
        own.map(|it| it.id.as_str().to_owned()).collect()
    }
}

fn is_same_set(left: &[String], right: &[String]) -> bool {
    left.iter().all(|it| right.contains(it)) && right.iter().all(|it| left.contains(it))
}
