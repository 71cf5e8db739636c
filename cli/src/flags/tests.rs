use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt::Write;
use std::path::Path;

use clap::{Command, CommandFactory};

use super::mesos::{Daemon, Fate, Flag};
use super::{Unread, spelling};
use crate::Cli;

fn built() -> Command {
    let mut command = Cli::command();
    command.build();
    command
}

/// What clap is given, or why the program does not start. Words are separated by blanks.
fn understood(line: &str, variables: &[(&str, &str)]) -> Result<String, String> {
    let arguments = line.split_whitespace().map(OsString::from).collect();
    let variables = variables
        .iter()
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    let settings = super::understand(&built(), arguments, &variables.collect()).map_err(|unread| match unread {
        Unread::Refused(problem) | Unread::Unavailable(problem) => problem,
        Unread::Clap(error, _) => error.to_string(),
    })?;
    Ok(settings.arguments.join(" ".as_ref()).into_string().unwrap())
}

#[test]
fn booleans_and_names_are_taken_however_they_are_written() {
    for (written, read) in [
        ("master --authenticate_agents", "master --authenticate_agents=true"),
        ("master --no-authenticate_agents", "master --authenticate_agents=false"),
        ("master --authenticate_agents=1", "master --authenticate_agents=true"),
        ("master --authenticate_agents=", "master --authenticate_agents=true"),
        ("master --authenticate_slaves=0", "master --authenticate_agents=false"),
        ("master --no-root_submissions", "master --root_submissions=false"),
        (
            "master --root_submissions false --port 1",
            "master --root_submissions=false --port=1",
        ),
        (
            "master --no-require_peer_address_ip_match",
            "master --require_peer_address_ip_match=false",
        ),
        ("master --slave_ping_timeout=1mins", "master --agent_ping_timeout=1mins"),
        (
            "agent --no-switch_user --Work-Dir=/A",
            "agent --switch_user=false --work_dir=/A",
        ),
        ("agents drain --wait=true web-1", "agents drain --wait web-1"),
        ("agents drain --no-wait --mark-gone=0 web-1", "agents drain web-1"),
        (
            "quota set web --force=1 --limit cpus:1",
            "quota set web --force --limit=cpus:1",
        ),
        ("local --no-restart --agents=1", "local --no-restart --agents=1"),
        ("run --command=--no-follow", "run --command=--no-follow"),
        // What is none, or no flag, is for clap to refuse.
        ("agents drain --wait=perhaps", "agents drain --wait=perhaps"),
        ("master --no-port --no-wait", "master --no-port --no-wait"),
    ] {
        assert_eq!(understood(written, &[]).as_deref(), Ok(read), "{written}");
    }
}

#[test]
fn the_environment_is_read_as_by_mesos() {
    for (line, variables, read) in [
        (
            "master",
            &[("MESOS_AUTHENTICATE", "true")][..],
            "master --authenticate_frameworks=true",
        ),
        (
            "master",
            &[("MESOS_AUTHENTICATE_SLAVES", "1")],
            "master --authenticate_agents=true",
        ),
        (
            "master",
            &[("MESOS_AUTHENTICATE_HTTP", "")],
            "master --authenticate_http_readwrite=true",
        ),
        (
            "master",
            &[("MESOS_authenticate_agents", "0")],
            "master --authenticate_agents=false",
        ),
        ("master --port=1", &[("MESOS_PORT", "2")], "master --port=1"),
        ("master", &[("MESOS_RAFT_PORT", "7")], "master --raft_port=7"),
        (
            "master",
            &[("MESOS_HOSTNAME", ""), ("MESOS_OFFER_TIMEOUT", "")],
            "master",
        ),
        ("master", &[("MESOS_ROLES", "")], "master --roles="),
        (
            "master",
            &[("LIBPROCESS_REQUIRE_PEER_ADDRESS_IP_MATCH", "1")],
            "master --require_peer_address_ip_match=true",
        ),
        (
            "master",
            &[
                ("MESOS_NATIVE_JAVA_LIBRARY", "/lib/x.so"),
                ("MESOS_TYPO", "1"),
                ("PORT", "2"),
            ],
            "master",
        ),
        (
            "agent",
            &[("MESOS_SWITCH_USER", "0"), ("MESOS_QUORUM", "2")],
            "agent --switch_user=false",
        ),
        (
            "agent",
            &[
                ("MESOS_ISOLATION", "cgroups/cpu, cgroups/mem"),
                ("MESOS_AUTHORIZER", "local"),
            ],
            "agent --isolation=cgroups/cpu, cgroups/mem",
        ),
        (
            "master",
            &[("LIBPROCESS_SSL_ENABLED", "false"), ("LIBPROCESS_SSL_KEY_FILE", "/key")],
            "master",
        ),
        (
            "master",
            &[("LIBPROCESS_SSL_ENABLED", "0"), ("SSL_ENABLED", "1")],
            "master",
        ),
        (
            "master",
            &[("MESOS_INITIAL_STATE", "file:///state.json")],
            "master --initial_state=/state.json",
        ),
        // Other commands leave it to clap, and are not concerned by what a master was told.
        ("status", &[("MESOS_ACLS", "{}")], "status"),
        ("master --help", &[("MESOS_ACLS", "{}")], "master --help"),
    ] {
        assert_eq!(understood(line, variables).as_deref(), Ok(read), "{line} {variables:?}");
    }
}

#[test]
fn what_would_close_a_door_and_cannot_stops_the_start() {
    for (line, variables, reason) in [
        (
            "master",
            &[("MESOS_AUTHORIZERS", "org_example")][..],
            "MESOS_AUTHORIZERS=org_example: only the built-in authorizer",
        ),
        (
            "master --master-detector /lib/x",
            &[],
            "--master-detector: modules cannot be loaded",
        ),
        (
            "agent --authorizer=org_example",
            &[],
            "--authorizer=org_example: only the built-in authorizer",
        ),
        (
            "agent",
            &[("MESOS_ENFORCE_CONTAINER_PORTS", "true")],
            "MESOS_ENFORCE_CONTAINER_PORTS: the agent does not enforce",
        ),
        (
            "agent --egress_rate_limit_per_container=1MB",
            &[],
            "--egress_rate_limit_per_container: the agent does not enforce it",
        ),
        (
            "agent --modules=/etc/modules --hooks=x",
            &[],
            "--hooks: modules cannot be loaded",
        ),
        (
            "master",
            &[("MESOS_AUTHENTICATE", "1"), ("MESOS_AUTHENTICATE_FRAMEWORKS", "0")],
            "MESOS_AUTHENTICATE and MESOS_AUTHENTICATE_FRAMEWORKS are the same setting",
        ),
    ] {
        let problem = understood(line, variables).unwrap_err();
        assert!(problem.contains(reason), "{line} {variables:?}: {problem}");
    }
}

#[test]
fn settings_without_a_meaning_are_taken_and_said() {
    let arguments = "master --zk=zk://u:secret@h/mesos --quorum 2 --log_dir=/log --no-memory_profiling --port=1";
    let variables = BTreeMap::from([("MESOS_WEBUI_DIR".to_owned(), "/ui".to_owned())]);
    let arguments = arguments.split_whitespace().map(OsString::from).collect();
    let settings = super::understand(&built(), arguments, &variables).unwrap();
    assert_eq!(settings.arguments, ["master", "--port=1"]);
    let notes = settings.notes.join("\n");
    for expected in [
        "--zk, --quorum: masters find each other by --initial_cluster",
        "--log_dir: logs go",
        "MESOS_WEBUI_DIR: the web UI",
    ] {
        assert!(notes.contains(expected), "{notes}");
    }
    assert!(
        !notes.contains("secret") && !notes.contains("memory_profiling"),
        "{notes}"
    );
}

#[test]
fn values_come_from_files_and_programs() {
    let folder = std::env::temp_dir().join(format!("mesoraft-flags-{}", std::process::id()));
    std::fs::write(&folder, "web-7\n").unwrap();
    let line = format!("agent --hostname=file://{0} --credential=file://{0}", folder.display());
    let read = understood(&line, &[("MESOS_IP_DISCOVERY_COMMAND", "echo 10.0.0.7")]);
    std::fs::remove_file(&folder).unwrap();
    let expected = format!(
        "agent --hostname=web-7 --credential=file://{} --ip=10.0.0.7",
        folder.display()
    );
    assert_eq!(read, Ok(expected));
    let problem = understood("agent --hostname=file:///no/such/file", &[]).unwrap_err();
    assert!(problem.contains("--hostname: cannot read /no/such/file"), "{problem}");
    let problem = understood("master --ip=10.0.0.1", &[("MESOS_IP_DISCOVERY_COMMAND", "true")]).unwrap_err();
    assert!(problem.contains("cannot both be set"), "{problem}");
    let problem = understood("master", &[("MESOS_IP_DISCOVERY_COMMAND", "exit 3")]).unwrap_err();
    assert!(problem.contains("exit status: 3"), "{problem}");
}

#[test]
fn a_bad_value_of_the_environment_is_told_with_its_variable() {
    let variables = BTreeMap::from([("MESOS_PORT".to_owned(), "many".to_owned())]);
    let read = super::read::<Cli>(vec!["master".into(), "--work_dir=/w".into()], &variables);
    let Err(super::Unread::Clap(error, variable)) = read else {
        panic!("{read:?}")
    };
    assert!(error.to_string().contains("invalid value 'many'"), "{error}");
    assert_eq!(variable.as_deref(), Some("MESOS_PORT"));
}

#[test]
fn the_table_fits_the_flags_there_are() {
    let root = built();
    for daemon in [Daemon::Master, Daemon::Agent] {
        let command = root.find_subcommand(daemon.subcommand()).unwrap();
        let mut names = Vec::new();
        for group in daemon.groups() {
            for flag in group.2 {
                let is_here = |name: &str| spelling::find(command, name).is_some();
                let is_ours = [Some(flag.name), flag.former].into_iter().flatten().all(is_here);
                let is_replaced = flag.name == super::table::IP_DISCOVERY_COMMAND.name;
                let expected = matches!(group.0, Fate::Works | Fate::Differs) && !is_replaced;
                assert_eq!(is_ours, expected, "{daemon:?} --{}", flag.name);
                names.extend([Some(flag.name), flag.former].into_iter().flatten());
            }
        }
        let count = names.len();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), count, "{daemon:?}: a name is there twice");
    }
}

/// The section of the manual about the flags of a program.
fn manual(daemon: Daemon) -> String {
    let mut text = String::from("| flag | status | notes |\n| --- | --- | --- |\n");
    for group in daemon.groups() {
        let flags: Vec<String> = group.2.iter().map(|flag| written(group.0, flag)).collect();
        let fate = match group.0 {
            Fate::Works => "works",
            Fate::Differs => "differs",
            Fate::Ignored => "ignored",
            Fate::Refused => "rejected",
        };
        writeln!(text, "| {} | {fate} | {} |", flags.join(", "), group.1).unwrap();
    }
    text
}

fn written(fate: Fate, flag: &Flag) -> String {
    let former = flag.former.map(|former| format!(" (`{former}`)"));
    let name = format!("`{}`{}", flag.name, former.unwrap_or_default());
    match flag.same_as {
        values if fate != Fate::Refused || values.is_empty() => name,
        values if values.len() > 2 => format!("{name} in part"),
        values => format!("{name} unless {}", values.join(" or ")),
    }
}

/// To write the tables anew: `UPDATE_MANUAL=1 cargo test -p mesoraft the_manual_has_the_table`
#[test]
fn the_manual_has_the_table() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference/compatibility.md");
    let page = std::fs::read_to_string(&path).unwrap();
    let mut new = page.clone();
    for (daemon, heading) in [(Daemon::Master, "### Master flags"), (Daemon::Agent, "### Agent flags")] {
        let (before, section) = new
            .split_once(heading)
            .unwrap_or_else(|| panic!("no section '{heading}'"));
        let begins = section.find("| flag |").unwrap();
        let ends = section[begins..]
            .find("\n\n")
            .map_or(section.len(), |length| begins + length + 1);
        new = format!(
            "{before}{heading}{}{}{}",
            &section[..begins],
            manual(daemon),
            &section[ends..]
        );
    }
    if std::env::var_os("UPDATE_MANUAL").is_some() {
        std::fs::write(&path, &new).unwrap();
    }
    assert!(
        new == page,
        "docs/reference/compatibility.md does not have the table of cli/src/flags/table.rs; UPDATE_MANUAL=1 writes it"
    );
}

/// Each line is a flag that the help of 0.1.0 shows: the subcommand, its names, its variable.
const RELEASED: &str = include_str!("released-0.1.0.txt");

#[test]
#[cfg(all(feature = "kubernetes", feature = "chaos"))]
fn every_released_flag_is_still_there() {
    let root = built();
    for line in RELEASED.lines() {
        let mut command = &root;
        for word in line.split(' ') {
            if let Some((name, _)) = spelling::flag_and_value(word) {
                let flag = spelling::find(command, name);
                assert!(flag.is_some(), "gone: {line}");
                let variable = line
                    .split(' ')
                    .find(|word| word.contains("MESOS_") || word.contains("LIBPROCESS_"));
                let present = flag.and_then(|(flag, _)| flag.get_env()).and_then(|name| name.to_str());
                assert!(
                    variable.is_none() || variable == present,
                    "its variable is {present:?}: {line}"
                );
            } else if let Some(subcommand) = command.find_subcommand(word) {
                command = subcommand;
            } else if let Some(letter) = word.strip_prefix('-').and_then(|word| word.chars().next()) {
                let has_letter = |flag: &clap::Arg| flag.get_short() == Some(letter);
                assert!(command.get_arguments().any(has_letter), "gone: {line}");
            } else {
                assert!(word.contains("MESOS_") || word.contains("LIBPROCESS_"), "gone: {line}");
            }
        }
    }
    assert_eq!(RELEASED.lines().count(), 219);
}

fn warnings(words: &[&str]) -> String {
    let required = match words[0] {
        "master" => "--node_id=1",
        _ => "--master=m:5050",
    };
    let words = words.iter().copied().chain([required, "--work_dir=w"]);
    let read = super::read::<Cli>(words.map(OsString::from).collect(), &BTreeMap::new());
    read.unwrap().warnings.join("\n")
}

#[test]
fn a_probable_mistake_gets_a_warning_with_its_cause_and_its_correction_gets_none() {
    let dns = r#"{"mesos":[{"network_mode":"CNI","dns":{"@":["10.0.0.1"]}}]}"#;
    let container = r#"{"type":"MESOS","@":[{"container_path":"/tmp","host_path":"tmp","mode":"RW"}]}"#;
    let docker = r#"{"type":"DOCKER","docker":{"image":"a","network":"@"}}"#;
    let resources = r#"[{"name":"cpus","type":"SCALAR","scalar":{"value":1},"@":"web"}]"#;
    let auths = r#"{"auths":{"r":{"username":"u","@":"hush"}},"psFormat":"x"}"#;
    for (daemon, flag, value, wrong, right, cause) in [
        (
            "agent",
            "default_container_info",
            container,
            "volums",
            "volumes",
            "volums",
        ),
        (
            "agent",
            "default_container_info",
            docker,
            "bridge",
            "BRIDGE",
            "docker.network",
        ),
        (
            "agent",
            "default_container_dns",
            dns,
            "nameserver",
            "nameservers",
            "mesos[0].dns.nameserver",
        ),
        ("agent", "docker_config", auths, "passwd", "password", "auths.r.passwd"),
        (
            "agent",
            "modules",
            r#"{"@":[{"file":"f"}]}"#,
            "library",
            "libraries",
            "library",
        ),
        ("agent", "resources", resources, "rol", "role", "[0].rol"),
        (
            "agent",
            "resources",
            "cpus:1;@(web):64",
            "memory",
            "mem",
            "custom resource",
        ),
        ("agent", "attributes", "rack:a@zk:h:1,i:2", ",", ";", "one attribute"),
        ("agent", "containerizers", "@,mesos", "dokcer", "docker", "dokcer"),
        ("master", "roles", "web@batch", ";", ",", "one item"),
        ("master", "weights", "web=3@batch=1", "|", ";", "one role"),
        ("master", "weights", "web=3,@=1", "web", "batch", "twice"),
        (
            "master",
            "min_allocatable_resources",
            "@:1|mem:32",
            "CPUs",
            "cpus",
            "custom resource",
        ),
    ] {
        let with = |word| warnings(&[daemon, &format!("--{flag}={}", value.replace('@', word))]);
        let warning = with(wrong);
        assert!(
            warning.contains(flag) && warning.contains(cause) && !warning.contains("hush"),
            "{flag}: {warning}"
        );
        assert_eq!(with(right), "");
    }
}

#[test]
fn a_misspelt_variable_is_reported_with_the_nearest_name_and_those_of_other_programs_are_not() {
    let root = built();
    for (line, given, nearest) in [
        ("agent", "MESOS_ACL", "MESOS_ACLS"),
        ("agent", "MESOS_AUTHENTICATE_HTTP", "MESOS_AUTHENTICATE_HTTP_READONLY"),
        ("agent", "MESORAFT_ACLS", "MESOS_ACLS"),
        ("master", "LIBPROCESS_SSL_ENABLE", "LIBPROCESS_SSL_ENABLED"),
        ("master", "MESOS_CREDENTIAL", "MESOS_CREDENTIALS"),
        #[cfg(feature = "kubernetes")]
        ("kubernetes", "MESOS_TLSDIR", "MESOS_TLS_DIR"),
        #[cfg(feature = "kubernetes")]
        ("kubernetes manager", "MESOS_ZK_TSL", "MESOS_ZK_TLS"),
        (
            "master",
            "MESOS_CREDENTIAL MESOS_CREDENTIALS MESOS_MASTER MESOS_RAFT",
            "",
        ),
        (
            "master",
            "MESOS_QUORUM MESOS_AUTHENTICATE_SLAVES MESOS_work_dir MAIL",
            "",
        ),
        ("agent", "MESOS_NATIVE_JAVA_LIBRARY MESOS_SANDBOX MESORAFT_CONFIG", ""),
    ] {
        let words = Vec::from_iter(line.split(' ').map(OsString::from));
        let service = super::service(&root, &words).unwrap();
        let found = super::misspelt::variables(&root, service, &given.split(' ').collect());
        if super::restricts(nearest) {
            assert!(
                found
                    .unwrap_err()
                    .contains(&format!("{given} is not a setting; correct it to {nearest}"))
            );
            continue;
        }
        let expected =
            (!nearest.is_empty()).then(|| format!("the variable {given} is ignored; did you mean {nearest}?"));
        assert_eq!(found, Ok(Vec::from_iter(expected)));
    }
}
