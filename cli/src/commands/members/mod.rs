//! `mesoraft members`: who is a member of the replicated log, and changing that.

mod scrub;
mod table;

use std::process::ExitCode;

use clap::Subcommand;
use cli_status::ports::{self, Found, Port};
use replicated_log::{Admin, AdminError, Control, ControlError, Members};
use seams::Seams;

use crate::flags::Declaration;
use crate::output::{Form, complain, say, say_json};
use crate::tls_flags::{self, RaftTlsFlags, TlsDir};

pub(super) const NEEDS_RAFT_PORT: &str = "This command needs the Raft ports of the masters (usually 5150)";

/// How a command reaches the Raft ports.
#[derive(Debug, clap::Args)]
pub(super) struct RaftFlags {
    /// Raft addresses of members, preferably all: host:raft_port[,host:raft_port…]. One reachable member is enough to
    /// find the leader
    #[arg(long, setting = "MEMBERS", default_value = "127.0.0.1:5150", value_delimiter = ',', value_parser = super::raft_address, global = true)]
    raft: Vec<String>,

    #[command(flatten)]
    folder: TlsDir,

    #[command(flatten)]
    tls: RaftTlsFlags,
}

/// Flags of `members`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    members: RaftFlags,

    #[command(subcommand)]
    action: Action,
}

#[derive(Clone, Debug, Subcommand)]
enum Action {
    /// List the members as the leader sees them
    List {
        /// Output format
        #[arg(short = 'o', long = "output", value_name = "FORMAT", default_value = "table")]
        output: Form,
    },
    /// Add a learner, which replicates the log but does not vote (automatic for a master started with --join)
    Add {
        /// Node id, never used before in this cluster
        #[arg(value_parser = clap::value_parser!(u64).range(1..))]
        id: u64,
        /// Raft address of the node
        #[arg(value_name = "HOST:RAFT_PORT", value_parser = super::raft_address)]
        address: String,
    },
    /// Promote a learner that has caught up to voter (automatic for a master started with --join)
    Promote {
        /// Node id
        id: u64,
    },
    /// Remove a member; its node id must not be used again
    Remove {
        /// Node id
        id: u64,
    },
    /// Check the members' files for damage now, and repair it
    Scrub(scrub::Args),
    /// Transfer leadership to another voter
    TransferLeader {
        /// Node id [default: the most up-to-date voter]
        id: Option<u64>,
    },
    /// Keep the cluster version during an upgrade, so that a rollback stays possible
    HoldVersion,
    /// End that hold, and those of removed members; the version then rises for good
    ReleaseVersion,
}

#[derive(serde::Serialize)]
struct Listing {
    #[serde(flatten)]
    members: Members,
    spares: Vec<u64>,
}

/// Does what is asked; exit code 0 when it is done.
pub(crate) fn main(args: Args) -> anyhow::Result<ExitCode> {
    args.members.run(async |admin| run(admin, args.action).await)
}

impl RaftFlags {
    pub(super) fn run(self, command: impl AsyncFnOnce(&Admin) -> anyhow::Result<()>) -> anyhow::Result<ExitCode> {
        super::run_command(async {
            let seams = tls_flags::secured(Seams::real(), self.tls.settings(&self.folder)?)?;
            match command(&Admin::new(self.raft.clone(), seams.clone())).await {
                Ok(()) => Ok(ExitCode::SUCCESS),
                Err(error) => Err(with_port(error, &self.raft, &seams).await),
            }
        })
    }
}

/// Stores an operator's decision, and prints `done`.
pub(super) async fn control(admin: &Admin, control: Control, done: &str) -> anyhow::Result<()> {
    let (stored, failures) = admin.store_control(control).await?;
    for failure in failures {
        complain(&format!("warning: not stored yet on {failure}"));
    }
    if let (Control::HoldVersion, [only]) = (control, &stored[..]) {
        complain(&format!(
            "warning: only node {only} has stored the hold. If it fails before another member has learned of the hold, \
             the version can rise for good; with several masters, repeat this command once another one can store it"
        ));
    }
    say(done);
    Ok(())
}

/// Says so if somebody was asked at the port for something else, or if TLS is in the way.
async fn with_port(error: anyhow::Error, addresses: &[String], seams: &Seams) -> anyhow::Error {
    if !matches!(error.downcast_ref(), Some(AdminError::NoLeader { .. }))
        && !matches!(error.downcast_ref(), Some(ControlError::Unreachable(_)))
    {
        return error;
    }
    for address in addresses {
        match ports::recognize(address, seams).await {
            Found::Port(Port::Http) => return anyhow::anyhow!("{address}: {}", Port::Http.instead_of("--raft")),
            Found::TlsMismatch(problem) => return anyhow::anyhow!("{address}: {problem}"),
            _ => {}
        }
    }
    anyhow::anyhow!("{error}. {NEEDS_RAFT_PORT}")
}

async fn run(admin: &Admin, action: Action) -> anyhow::Result<()> {
    match action {
        Action::List { output } => {
            let (members, spares) = admin.members_and_spares().await?;
            match output {
                Form::Json => say_json(&Listing { members, spares })?,
                Form::Table => table::lines(&members, &spares).iter().for_each(|line| say(line)),
            }
        }
        Action::Add { id, address } => {
            let votes = admin.members().await?.get(id).is_some_and(|member| member.votes);
            admin.add_learner(id, &address).await?;
            let what = if votes { "is already a voter" } else { "is a learner" };
            say(&format!("node {id} at {address} {what}"));
        }
        Action::Promote { id } => {
            admin.promote(id).await?;
            say(&format!("node {id} is a voter"));
        }
        Action::Remove { id } => {
            admin.remove(id).await?;
            say(&format!("node {id} is no longer a member; never reuse its id"));
        }
        Action::HoldVersion => control(admin, Control::HoldVersion, "the cluster version is held").await?,
        Action::ReleaseVersion => control(admin, Control::ReleaseVersion, "the cluster version is released").await?,
        Action::Scrub(args) => scrub::run(admin, args).await?,
        Action::TransferLeader { id } => {
            let leader = admin.transfer_leadership(id).await?;
            say(&format!("node {leader} leads"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Tool {
        #[command(flatten)]
        args: Args,
    }

    fn parse(text: &str) -> Result<Args, String> {
        let words = std::iter::once("members").chain(text.split(' '));
        let tool = Tool::try_parse_from(words).map_err(|error| error.to_string())?;
        Ok(tool.args)
    }

    #[test]
    fn members_are_named_before_or_after_the_action() {
        for text in ["--raft=a:1,b:2 remove 3", "remove 3 --raft=a:1,b:2"] {
            let args = parse(text).unwrap();
            assert_eq!(args.members.raft, ["a:1", "b:2"], "{text}");
            assert!(matches!(args.action, Action::Remove { id: 3 }), "{text}");
        }
        let args = parse("transfer-leader").unwrap();
        assert_eq!(args.members.raft, ["127.0.0.1:5150"]);
        assert!(matches!(args.action, Action::TransferLeader { id: None }));
        let args = parse("add 4 host:5150").unwrap();
        assert!(matches!(args.action, Action::Add { id: 4, address } if address == "host:5150"));
        assert!(matches!(
            parse("list -o json").unwrap().action,
            Action::List { output: Form::Json }
        ));
    }

    #[test]
    fn a_wrong_address_or_id_is_named() {
        for (text, expected) in [
            ("add 4 host", "'host' is not <host>:<raft port>"),
            ("add 0 host:1", "0 is not in 1.."),
            ("--raft=a:1,b list", "'b' is not <host>:<raft port>"),
            ("remove x", "'x'"),
        ] {
            let error = parse(text).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
