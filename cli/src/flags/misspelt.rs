//! Variables that look like settings of a service but are none. Unlike an unknown flag, most cannot be rejected: the
//! environment is shared with other programs.

use std::collections::BTreeSet;

use clap::Command;

use super::daemon::PREFIX;
use super::mesos::Daemon;
use super::spelling;

/// How the names begin that tasks, images and the scripts of Apache Mesos have in their environment, without the prefix.
const OF_OTHER_PROGRAMS: &str = "AGENT_ENDPOINT ALLOCATION_ROLE BUILD_DIR CHECKPOINT CONTAINER_IP CONTAINER_NAME DIRECTORY \
    EXECUTOR_AUTHENTICATION_TOKEN EXECUTOR_ID FRAMEWORK_ID HOME LOCAL NATIVE_ SANDBOX SLAVE_ID SLAVE_PID SOURCE_DIR \
    SUBSCRIPTION_BACKOFF_MAX TASK_ID VERSION";
/// How Kubernetes describes a Service such as `mesos-master` to each pod.
const OF_SERVICE_LINKS: [&str; 2] = ["_SERVICE_", "_PORT_"];

/// Parts of the names of the variables without which a service allows more.
const RESTRICTING: [&str; 13] = [
    "_ACLS",
    "_ALLOWED_NAMES",
    "_AUTHENTICATE_",
    "_FIREWALL_RULES",
    "_RATE_LIMITS",
    "_REQUIRE",
    "_ROOT_SUBMISSIONS",
    "_SECRETS_KEY",
    "_SSL_ENABLED",
    "_TLS_DIR",
    "_TLS_ONLY",
    "_VERIFY_",
    "_WHITELIST",
];

/// Whether a service allows more without this variable.
pub(crate) fn restricts(variable: &str) -> bool {
    RESTRICTING.iter().any(|part| variable.contains(part))
}

/// A warning for each such variable. `service` is a subcommand of `root`.
///
/// Errors: one stands in the place of a restriction.
pub(super) fn variables(root: &Command, service: &Command, given: &BTreeSet<&str>) -> Result<Vec<String>, String> {
    let own = BTreeSet::from_iter(of_flags(service).chain(tls::Variables::names()));
    let warning = |variable: &&str| {
        let capitals = variable.to_ascii_uppercase().replace("MESORAFT_", PREFIX);
        if own.contains(*variable) || !capitals.starts_with(['M', 'L']) || is_mesos_spelling(service, variable) {
            return None;
        }
        let (edits, nearest) = own
            .iter()
            .map(|name| (strsim::osa_distance(&capitals, name), name))
            .min()?;
        let has_prefix = variable.starts_with(PREFIX) || variable.starts_with("LIBPROCESS_SSL_");
        // Such as an agent's MESOS_CREDENTIAL, on a master that lacks MESOS_CREDENTIALS.
        let takes_its_place = edits <= 1 && !given.contains(nearest.as_str());
        let is_stray = has_prefix && !has_other_reader(root, variable);
        let name = variable.escape_debug();
        if (takes_its_place || is_stray)
            && (edits <= 2 || restricts(&capitals))
            && restricts(nearest)
            && !given.contains(nearest.as_str())
        {
            return Some(Err(format!(
                "the variable {name} is not a setting; correct it to {nearest}, or remove it"
            )));
        }
        (takes_its_place || is_stray).then(|| Ok(format!("the variable {name} is ignored; did you mean {nearest}?")))
    };
    given.iter().filter_map(warning).collect()
}

fn of_flags(command: &Command) -> impl Iterator<Item = String> {
    command
        .get_arguments()
        .filter_map(|flag| Some(flag.get_env()?.to_str()?.to_owned()))
}

/// Masters and agents also read former names, small letters and the flags that only Apache Mesos has.
fn is_mesos_spelling(service: &Command, variable: &str) -> bool {
    let daemon = Daemon::of_subcommand(service.get_name());
    daemon.zip(variable.strip_prefix(PREFIX)).is_some_and(|(daemon, name)| {
        spelling::find(service, name).is_some() || spelling::look_up(name, |name| daemon.find(name)).is_some()
    })
}

fn has_other_reader(root: &Command, variable: &str) -> bool {
    let name = variable.strip_prefix(PREFIX).unwrap_or(variable);
    let small = name.to_ascii_lowercase();
    OF_OTHER_PROGRAMS.split(' ').any(|start| name.starts_with(start))
        || OF_SERVICE_LINKS.iter().any(|part| variable.contains(part))
        || [Daemon::Master, Daemon::Agent]
            .iter()
            .any(|it| it.find(&small).is_some_and(|(_, flag)| flag.name == small))
        || is_read_by(root, variable)
}

fn is_read_by(command: &Command, variable: &str) -> bool {
    of_flags(command).any(|name| name == variable) || command.get_subcommands().any(|it| is_read_by(it, variable))
}
