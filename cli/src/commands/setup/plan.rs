//! The decision of `init` and `join`: from the flags, the machine and what the cluster knows, to steps or a refusal. No I/O.

#[cfg(test)]
mod tests;

use enrollment::{Denial, Role, Standing, State};

#[derive(Clone, Debug, Default)]
pub(super) struct Flags {
    /// The token's role; `None` without a token. `init` makes a master's token for itself.
    pub(super) token: Option<Role>,
    pub(super) init: Option<Init>,
    pub(super) agent: Option<bool>,
    pub(super) kubernetes: bool,
    pub(super) spare: bool,
    pub(super) relay: bool,
    pub(super) has_hosts: bool,
}

/// The flags of `init`, compared with what the machine's master has.
#[derive(Clone, Debug, Default)]
pub(super) struct Init {
    /// With `--restore`: whether this master has begun with that backup.
    pub(super) is_restored: Option<bool>,
    pub(super) has_key: bool,
    /// Why a flag cannot apply to the existing cluster.
    pub(super) conflict: Option<String>,
}

/// The cluster that a service's identity, settings and data belong to.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) enum Origin {
    /// This one, or it has none of them.
    #[default]
    Own,
    Foreign,
    /// It has data, and nothing that says whose.
    Unknown,
    /// It has data of another cluster, which the machine has left.
    Left,
}

/// One role on the machine.
#[derive(Clone, Debug, Default)]
pub(super) struct Local {
    pub(super) role: Role,
    pub(super) origin: Origin,
    pub(super) has_identity: bool,
    /// False while `init` has only the identity that it has issued itself.
    pub(super) is_enrolled: bool,
    /// Its settings use the identity.
    pub(super) is_configured: bool,
    pub(super) has_data: bool,
    /// A master's data has the encrypted authority beside it.
    pub(super) is_recoverable: bool,
    /// It runs, and the address in its settings is one of this machine.
    pub(super) is_running: bool,
    /// Its settings or its identity have another address than the machine now has.
    pub(super) has_moved: bool,
    pub(super) is_spare: bool,
    /// Default until the cluster has been asked.
    pub(super) standing: Standing,
}

/// Whether the standings are known.
#[derive(Clone, Debug)]
pub(super) enum Cluster {
    /// The steps are then those that a cluster may need in order to respond.
    Unreached,
    /// With the reason why the token cannot be used.
    Reached(Option<Denial>),
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Step {
    /// Issues the master's first identity itself.
    Bootstrap(Source),
    Stop(Role),
    Start(Role),
    /// Puts the machine's address into the settings.
    Readdress(Role),
    DiscardIdentity(Role),
    /// Renames the master's log or the agent's `meta`.
    SetDataAside(Role),
    /// Gets the identities of [`Plan::roles`], and writes the settings.
    Enroll,
    /// Kills the tasks of an agent that is gone. Its volumes stay, for a new id.
    ForgetAgentId,
    UninstallAgent,
    /// Starts the service, and waits until it serves.
    Serve(Role),
}

/// Of the authority and the state.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Source {
    New,
    Backup,
    Disk,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Plan {
    /// Those that the machine is to have, in the order of starting.
    pub(super) roles: Vec<Role>,
    pub(super) steps: Vec<Step>,
}

impl Plan {
    pub(super) fn bootstraps(&self) -> bool {
        self.steps.iter().any(|it| matches!(it, Step::Bootstrap(_)))
    }
}

/// In the order of starting. Root's identity comes last, so it marks a complete installation.
pub(super) const ROLES: [Role; 4] = [Role::Master, Role::Agent, Role::Manager, Role::Operator];

/// One for each of [`ROLES`].
pub(super) type Locals = [Local; 4];

/// Errors: the refusal, with its remedy.
pub(super) fn decide(flags: &Flags, machine: &Locals, cluster: &Cluster) -> Result<Plan, String> {
    let roles = wanted_roles(flags, machine);
    check_flags(flags, &roles)?;
    let source = flags
        .init
        .as_ref()
        .map(|it| source_of(it, &machine[0]))
        .transpose()?
        .flatten();
    check_origins(machine, matches!(cluster, Cluster::Reached(_)) || source.is_some())?;
    let left = machine.iter().filter(|it| it.origin == Origin::Left);
    let mut steps = Vec::from_iter(left.map(|it| Step::SetDataAside(it.role.clone())));
    match (cluster, source) {
        (_, Some(source)) => steps.extend([Step::Bootstrap(source), Step::Start(Role::Master)]),
        (Cluster::Unreached, None) => steps = start_master(&machine[0]),
        (Cluster::Reached(denial), None) => steps.extend(join(flags, machine, &roles, denial.as_ref())?),
    }
    Ok(Plan { roles, steps })
}

/// A repeated command keeps what the machine has.
fn wanted_roles(flags: &Flags, [master, agent, manager, operator]: &Locals) -> Vec<Role> {
    let has_master_token = flags.token == Some(Role::Master);
    let has_master = has_master_token || master.has_identity;
    let is_new_server = has_master_token && !operator.has_identity && !flags.relay;
    let adds_agent = flags.token == Some(Role::Agent) || is_new_server;
    // Otherwise, replacing the masters one by one would leave no manager.
    let inherits_manager = is_new_server && manager.standing.is_usual && cfg!(feature = "kubernetes");
    let is_wanted = [
        has_master,
        flags.agent.unwrap_or(agent.has_identity || adds_agent),
        manager.has_identity || (has_master && flags.kubernetes) || inherits_manager,
        has_master,
    ];
    let wanted = ROLES.into_iter().zip(is_wanted).filter(|it| it.1);
    wanted.map(|it| it.0).collect()
}

fn check_flags(flags: &Flags, roles: &[Role]) -> Result<(), String> {
    let of_masters = [
        ("--spare", flags.spare),
        ("--relay", flags.relay),
        ("--hosts", flags.has_hosts),
        ("--agent=false", flags.agent == Some(false)),
    ];
    match of_masters.into_iter().find(|it| it.1 && !roles.contains(&Role::Master)) {
        Some((flag, _)) => Err(format!(
            "{flag} is for a master's machine; omit it, or use a master's token"
        )),
        None if roles.is_empty() => Err("this machine has not joined; run `mesoraft join TOKEN`".to_owned()),
        None => Ok(()),
    }
}

/// What `init` has to bootstrap the master from; `None` if an earlier command has configured it.
fn source_of(init: &Init, master: &Local) -> Result<Option<Source>, String> {
    let is_installed = master.has_identity && master.is_configured;
    if let Some(conflict) = init.conflict.as_ref().filter(|_| is_installed || master.has_data) {
        return Err(conflict.clone());
    }
    Ok(match init.is_restored {
        Some(true) if is_installed && master.has_data => None,
        Some(_) if master.has_data || master.is_running => {
            return Err("this machine has a master; to restore over it, stop it and rename `replicated_log` in its work directory".to_owned());
        }
        Some(_) => Some(Source::Backup),
        None if is_installed => None,
        None if master.is_enrolled => {
            return Err("this machine has begun to join a cluster; repeat `mesoraft join`".to_owned());
        }
        None if master.is_recoverable && init.has_key => Some(Source::Disk),
        None if master.is_recoverable => {
            return Err("this machine has the data of a master. Run `mesoraft join` with a master's token of its cluster, or, if \
                        that has no leader, add its key as --secrets_key"
                .to_owned());
        }
        None => Some(Source::New),
    })
}

/// `is_final`: the cluster has nothing more to say about data of an unknown origin.
fn check_origins(machine: &Locals, is_final: bool) -> Result<(), String> {
    let is_foreign = |it: &&Local| match it.origin {
        Origin::Foreign => true,
        Origin::Unknown => is_final && !it.standing.is_recognized,
        Origin::Own | Origin::Left => false,
    };
    match machine.iter().find(is_foreign) {
        Some(local) => Err(format!(
            "this machine's {} belongs to another cluster, which is never overwritten. Join with a token of that cluster, or run \
             `mesoraft leave` first, which keeps the data; add --force if that cluster no longer exists",
            local.role.name()
        )),
        None => Ok(()),
    }
}

/// The quorum may depend on this master, so it starts, at its new address too, without the cluster's word.
fn start_master(master: &Local) -> Vec<Step> {
    match (master.has_identity && master.is_configured, master.has_moved) {
        (false, _) => Vec::new(),
        (true, false) => vec![Step::Start(Role::Master)],
        (true, true) => [Step::Stop, Step::Readdress, Step::Start]
            .map(|step| step(Role::Master))
            .into(),
    }
}

fn join(flags: &Flags, machine: &Locals, roles: &[Role], denial: Option<&Denial>) -> Result<Vec<Step>, String> {
    let [master, agent, ..] = machine;
    // A service that runs here is no copy of itself.
    let is_clone = machine
        .iter()
        .any(|it| it.standing.state == State::Copy && !it.is_running);
    let state_of = |local: &Local| match &local.standing.state {
        _ if is_clone => State::Copy,
        State::Copy => State::Live,
        state => state.clone(),
    };
    if flags.spare && master.standing.is_voter && !master.is_spare && !is_clone {
        return Err("--spare cannot apply to a master that votes; omit it, or run `mesoraft leave` first".to_owned());
    }
    let (mut steps, mut last_steps) = (Vec::new(), Vec::new());
    for local in machine.iter().filter(|it| roles.contains(&it.role)) {
        let state = state_of(local);
        check_token(flags, local, &state, denial)?;
        steps.extend(prepare(local, &state));
    }
    if agent.standing.has_obsolete_data && roles.contains(&Role::Agent) && !is_clone {
        last_steps.push(Step::ForgetAgentId);
    }
    if agent.has_identity && !roles.contains(&Role::Agent) {
        match state_of(agent) {
            State::Live => {
                return Err(
                    "--agent=false does not stop a working agent; run `mesoraft leave --agent_only`, which drains it"
                        .to_owned(),
                );
            }
            // The tasks in a clone's records are the original's.
            State::Copy if agent.has_data => steps.extend([
                Step::Stop(Role::Agent),
                Step::SetDataAside(Role::Agent),
                Step::UninstallAgent,
            ]),
            _ => steps.push(Step::UninstallAgent),
        }
    }
    let services = roles.iter().filter(|it| it.is_service()).cloned();
    Ok([
        steps,
        vec![Step::Enroll],
        last_steps,
        services.map(Step::Serve).collect(),
    ]
    .concat())
}

/// Errors: the role needs a new identity, and the token yields none.
fn check_token(flags: &Flags, local: &Local, state: &State, denial: Option<&Denial>) -> Result<(), String> {
    let name = local.role.name();
    let need = match state {
        State::Live => return Ok(()),
        State::Barred(denial) if local.role == Role::Agent && flags.token == Some(Role::Master) => {
            return Err(format!(
                "this machine's agent: {denial}. To do without it, add --agent=false"
            ));
        }
        State::Barred(denial) => return Err(format!("this machine's {name}: {denial}")),
        State::Copy => "this machine is a clone of one that is running, and needs an identity of its own".to_owned(),
        _ => format!("this machine's {name} needs a new identity"),
    };
    let needed = if local.role == Role::Agent {
        "a token"
    } else {
        "a master's token"
    };
    match (&flags.token, denial) {
        // Its own token would be one of the original's cluster, but its settings are the original's too.
        _ if flags.init.is_some() && *state == State::Copy => Err(format!("{need}; run `mesoraft join` with {needed}")),
        (None, _) => Err(format!("{need}; run `mesoraft join` with {needed}")),
        (Some(Role::Agent), _) if local.role != Role::Agent => {
            Err(format!("{need}; run `mesoraft join` with {needed}"))
        }
        (_, Some(denial)) => Err(denial.to_string()),
        (_, None) => Ok(()),
    }
}

/// What has to precede the request for a role's identity.
fn prepare(local: &Local, state: &State) -> Vec<Step> {
    let (is_master, is_obsolete) = (local.role == Role::Master, local.standing.has_obsolete_data);
    let discards = local.has_identity && matches!(state, State::Copy | State::Ended);
    let sets_aside =
        local.has_data && local.origin != Origin::Left && (*state == State::Copy || (is_master && is_obsolete));
    if is_master && *state == State::Live && local.has_moved {
        // The identity follows the member.
        return start_master(local);
    }
    // The leader gives an agent's address or identity away only once that agent is silent.
    let is_in_the_way = local.role == Role::Agent && local.is_configured && (local.has_moved || !local.has_identity);
    let stops = local.role.is_service() && (discards || sets_aside || is_obsolete || is_in_the_way);
    let steps = [
        stops.then(|| Step::Stop(local.role.clone())),
        sets_aside.then(|| Step::SetDataAside(local.role.clone())),
        discards.then(|| Step::DiscardIdentity(local.role.clone())),
    ];
    steps.into_iter().flatten().collect()
}
