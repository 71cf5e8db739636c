//! `mesoraft import`: what a running master of another cluster knows, as a file that a new cluster begins with, and in what
//! two of these differ: a master, a file, the new cluster. `docs/operating/migrating-from-mesos.md` is the whole procedure.

mod inventory;
mod offers;
mod readiness;
mod transport;

use std::collections::BTreeMap;
use std::fs::Permissions;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, bail};
use client::{Encoding, MasterList, Operator};
use master_server::InitialState;
use proto::v1::master::{Call, Response, call};
use proto::v1::{Flag, FrameworkInfo};

use self::inventory::{Difference, Inventory};
use crate::credential::CredentialFlag;
use crate::output::{Form, complain, say, say_json};

/// What masters can require of their clients.
pub(super) const AUTHENTICATION_FLAGS: [&str; 5] = [
    "authenticate_agents",
    "authenticate_frameworks",
    "authenticate_http_frameworks",
    "authenticate_http_readonly",
    "authenticate_http_readwrite",
];

/// With which Apache's masters load code that can refuse requests, and the values that load none.
pub(super) const MODULE_FLAGS: [(&str, &str); 5] = [
    ("authenticators", "crammd5"),
    ("authorizers", "local"),
    ("hooks", ""),
    ("http_authenticators", "basic"),
    ("http_framework_authenticators", "basic"),
];

/// Flags of `import`.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("target").args(["to", "compare"]))]
#[command(group = clap::ArgGroup::new("action").args(["to", "compare", "dry_run"]).required(true).multiple(true))]
pub(crate) struct Args {
    /// Masters of the source cluster, such as http://old:5050, or a file written earlier with --to
    #[arg(long = "from", value_name = "MASTERS|FILE")]
    from: String,

    #[command(flatten)]
    credential: CredentialFlag,

    /// Write the state to this file, for `mesoraft init --import` or `mesoraft master --initial_state`
    #[arg(long = "to", value_name = "FILE")]
    to: Option<PathBuf>,

    /// Report what works, differs and blocks if the source's masters and agents are replaced; exit with 1 unless the
    /// masters are ready. With --to: show how that file differs from the source instead of writing it; exit with 1 if it
    /// differs
    #[arg(long = "dry_run", conflicts_with = "compare")]
    dry_run: bool,

    /// Show how the cluster of these masters differs from the source, also in what each framework can be offered, and
    /// write nothing; exit with 1 if it differs
    #[arg(long = "compare", value_name = "MASTERS")]
    compare: Option<MasterList>,

    /// Omit agents that have not reregistered since the source cluster's last failover, instead of failing
    #[arg(long = "leave_out_missing")]
    leave_out_missing: bool,

    /// Output format
    #[arg(short = 'o', long = "output", value_name = "FORMAT", default_value = "table")]
    output: Form,
}

/// Does what is asked. Exit code 0: written, or no difference; 1: there are differences, or it failed.
pub(crate) fn main(args: Args) -> anyhow::Result<ExitCode> {
    super::run_command(run(&args))
}

async fn run(args: &Args) -> anyhow::Result<ExitCode> {
    if args.to.is_none() && args.compare.is_none() {
        return report_readiness(args).await;
    }
    let state = read(args).await?;
    // Whatever is shown or written is what a master would accept.
    let initial = InitialState::of(&state).map_err(|why| anyhow::anyhow!("{}: {why}", args.from))?;
    let other = match (&args.compare, &args.to) {
        (Some(masters), _) => ask_with_offer_rules(&operator(args, masters.clone()).await?).await?,
        (None, Some(file)) if args.dry_run => read_file(file)?.unwrap_or_default(),
        (None, Some(file)) => {
            write(file, &state)?;
            say(&format!("{} holds {initial}", file.display()));
            return Ok(ExitCode::SUCCESS);
        }
        (None, None) => bail!("either --to or --compare is required"),
    };
    let mut differences = Inventory::of(&state).differences(&Inventory::of(&other));
    if args.compare.is_some() {
        differences.extend(offers::differences(&state, &other)?);
    }
    show(&differences, args.output)?;
    Ok(ExitCode::from(u8::from(!differences.is_empty())))
}

async fn report_readiness(args: &Args) -> anyhow::Result<ExitCode> {
    if Path::new(&args.from).is_file() {
        bail!("--dry_run without --to needs the running masters in --from, not a file");
    }
    let masters = args.credential.checked(args.from.parse()?).await?;
    let report = readiness::assess(&masters).await;
    let report = report.with_context(|| format!("cannot read {}", args.from))?;
    match args.output {
        Form::Json => say_json(&report)?,
        Form::Table => report.lines().iter().for_each(|line| say(line)),
    }
    Ok(ExitCode::from(u8::from(!report.is_ready())))
}

fn show(differences: &[Difference], form: Form) -> anyhow::Result<()> {
    match form {
        Form::Json => say_json(&differences)?,
        Form::Table => inventory::lines(differences).iter().for_each(|line| say(line)),
    }
    Ok(())
}

/// What `--from` names: a file if there is one of that name, else masters.
async fn read(args: &Args) -> anyhow::Result<Response> {
    if let Some(state) = read_file(Path::new(&args.from))? {
        return Ok(state);
    }
    let operator = operator(args, args.from.parse()?).await?;
    let mut state = ask_with_offer_rules(&operator)
        .await
        .with_context(|| format!("cannot read {}", args.from))?;
    if let Some(answer) = &mut state.get_flags {
        let requirement = transport::requirement(&args.credential, &operator).await?;
        let seams = args.credential.for_masters(args.from.parse()?)?.seams();
        let checks_addresses = transport::checks_peer_addresses(&operator, seams).await;
        let found = [
            ("former_requirement", requirement.name().to_owned()),
            ("require_peer_address_ip_match", checks_addresses.to_string()),
        ];
        answer.flags.extend(found.map(|(name, value)| Flag {
            name: name.to_owned(),
            value: Some(value),
        }));
    }
    let Some(agents) = &mut state.get_agents else {
        return Ok(state);
    };
    let missing = std::mem::take(&mut agents.recovered_agents);
    if !missing.is_empty() && !args.leave_out_missing {
        let names: Vec<&str> = missing.iter().map(|agent| agent.hostname.as_str()).collect();
        bail!(
            "{} agents have not reregistered with {} since its last failover: {}. Wait for them, or omit them with \
             --leave_out_missing: the new cluster may then report their tasks as lost until they reregister",
            missing.len(),
            args.from,
            names.join(", ")
        );
    }
    Ok(state)
}

async fn operator(args: &Args, masters: MasterList) -> anyhow::Result<Operator> {
    let masters = args.credential.checked(masters).await?;
    Ok(Operator::new(&masters, Encoding::Json, masters.seams()))
}

async fn ask_for(operator: &Operator, kind: call::Type) -> anyhow::Result<Response> {
    let call = Call {
        r#type: Some(kind.into()),
        ..Call::default()
    };
    operator.call(call).await.with_context(|| kind.as_str_name())
}

/// Adds what `--compare` needs to know of offers. The import itself works without it, and so with narrower ACLs.
async fn ask_with_offer_rules(operator: &Operator) -> anyhow::Result<Response> {
    let mut state = ask(operator).await?;
    let optional = async |kind| {
        ask_for(operator, kind).await.unwrap_or_else(|error| {
            complain(&format!(
                "warning: `init --import` needs the flags, and the comparison of offers will be incomplete: {error:#}"
            ));
            Response::default()
        })
    };
    state.get_flags = optional(call::Type::GetFlags).await.get_flags;
    state.get_frameworks = optional(call::Type::GetFrameworks).await.get_frameworks;
    offers::strip_frameworks(&mut state);
    if let Some(answer) = &mut state.get_flags {
        answer.flags = std::mem::take(&mut answer.flags)
            .into_iter()
            .filter_map(kept_flag)
            .collect();
    }
    Ok(state)
}

/// What `--compare` and `init --import` need of a flag. The state file holds no secret.
fn kept_flag(flag: Flag) -> Option<Flag> {
    let name = match flag.name.as_str() {
        // Masters report these under the name that they were started with.
        "authenticate_slaves" => "authenticate_agents",
        "authenticate" => "authenticate_frameworks",
        "authenticate_http" => "authenticate_http_readwrite",
        name => name,
    };
    let value = match name {
        "acls" | "credentials" | "firewall_rules" | "rate_limits" if !flag.value().is_empty() => None,
        "roles" | "root_submissions" => flag.value,
        _ if MODULE_FLAGS
            .iter()
            .any(|it| it.0 == name && !["", it.1].contains(&flag.value())) =>
        {
            flag.value
        }
        _ if name == "cluster" || AUTHENTICATION_FLAGS.contains(&name) || offers::FLAGS.contains(&name) => flag.value,
        _ => return None,
    };
    let name = name.to_owned();
    Some(Flag { name, value })
}

pub(super) fn flags_of(state: &Response) -> BTreeMap<String, String> {
    let flags = state.get_flags.iter().flat_map(|answer| &answer.flags);
    flags.map(|flag| (flag.name.clone(), flag.value().to_owned())).collect()
}

fn local_region(state: &Response) -> Option<&str> {
    let master = state.get_master.as_ref()?.master_info.as_ref()?;
    Some(master.domain.as_ref()?.location()?.0)
}

fn framework_name(info: &FrameworkInfo) -> String {
    format!("{} ({})", info.name, info.id.as_ref().map_or("", |id| &id.value))
}

/// Everything that is taken over, and who said it.
async fn ask(operator: &Operator) -> anyhow::Result<Response> {
    let ask = |kind| ask_for(operator, kind);
    Ok(Response {
        get_master: ask(call::Type::GetMaster).await?.get_master,
        get_quota: ask(call::Type::GetQuota).await?.get_quota,
        get_weights: ask(call::Type::GetWeights).await?.get_weights,
        get_maintenance_schedule: ask(call::Type::GetMaintenanceSchedule).await?.get_maintenance_schedule,
        get_maintenance_status: ask(call::Type::GetMaintenanceStatus).await?.get_maintenance_status,
        get_agents: ask(call::Type::GetAgents).await?.get_agents,
        ..Response::default()
    })
}

/// `None`: there is no such file.
pub(super) fn read_file(file: &Path) -> anyhow::Result<Option<Response>> {
    let text = match user_text::read(file, user_text::Kind::Import) {
        Ok(text) => text,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error).with_context(|| format!("cannot read {}", file.display())),
    };
    let state = proto::json::from_slice(text.as_bytes(), "Response")
        .with_context(|| format!("{} is not a state file", file.display()))?;
    Ok(Some(state))
}

/// The file is there whole or as it was before.
fn write(file: &Path, state: &Response) -> anyhow::Result<()> {
    let mut text = serde_json::to_vec_pretty(state)?;
    text.push(b'\n');
    // It holds no secret, and masters read it as another user.
    let part = tempfile::Builder::new()
        .permissions(Permissions::from_mode(0o644))
        .tempfile_in(file.parent().unwrap_or(file));
    let written = part.and_then(|mut part| {
        part.write_all(&text)?;
        Ok(part.persist(file).map(drop)?)
    });
    written.with_context(|| format!("cannot write {}", file.display()))
}
