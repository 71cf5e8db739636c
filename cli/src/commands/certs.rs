//! `mesoraft certs`: authorities and certificates for a cluster that has none.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{bail, ensure};
use clap::{Subcommand, ValueEnum, value_parser};
use tls::pki::{self, Authority, Holder};

use crate::output::say;

/// Longest validity: a hundred years.
const DAYS_MAX: i64 = 36_500;

/// Flags of `certs`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Directory of the certificate authorities (CAs) and of issued certificates
    #[arg(long = "dir", value_name = "DIR", default_value = "pki", global = true)]
    dir: PathBuf,

    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Create two certificate authorities, one for the APIs and one for the Raft port
    Init {
        /// Validity period in days
        #[arg(long = "days", value_name = "N", default_value_t = 3650, value_parser = value_parser!(u32).range(1..=DAYS_MAX))]
        days: u32,
    },
    /// Issue certificates into a directory for --tls_dir; run it again to renew them
    Issue {
        /// Kind of certificate holder
        kind: Kind,
        /// Subject name of the certificates, and name of their subdirectory in --dir
        name: String,
        /// Advertised IP address and all DNS names of the host, comma-separated; required for masters and agents
        #[arg(long = "hosts", value_name = "HOSTS", value_delimiter = ',')]
        hosts: Vec<String>,
        /// Validity period in days
        #[arg(long = "days", value_name = "N", default_value_t = 730, value_parser = value_parser!(u32).range(1..=DAYS_MAX))]
        days: u32,
    },
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Kind {
    /// Serves the APIs and is a member of the replicated log
    Master,
    /// Serves and calls the APIs: an agent, or a framework with a v0 driver
    Agent,
    /// Calls the APIs and may use `mesoraft members`
    Operator,
    /// Calls the APIs: a framework, a user, a monitor
    Client,
}

/// Writes the files and says where they are.
pub(crate) fn main(Args { dir, action }: Args) -> anyhow::Result<ExitCode> {
    match action {
        Action::Init { days } => {
            pki::init(&dir, days)?;
            say(&format!(
                "{}: created two certificate authorities; keep ca-key.pem and raft-ca-key.pem off the cluster's \
                 machines",
                dir.display()
            ));
        }
        Action::Issue {
            kind,
            name,
            hosts,
            days,
        } => {
            match (kind, hosts.is_empty()) {
                (Kind::Master | Kind::Agent, true) => bail!("masters and agents need --hosts, with their IP address"),
                (Kind::Operator | Kind::Client, false) => bail!("--hosts is for masters and agents only"),
                _ => {}
            }
            ensure!(
                Authority::Api.ca_file(&dir).try_exists().unwrap_or(true),
                "{} contains no certificate authority: run `mesoraft certs init`, or set --dir",
                dir.display()
            );
            let has_raft_access = matches!(kind, Kind::Master | Kind::Operator);
            let folder = pki::issue(
                &dir,
                &Holder {
                    name,
                    hosts,
                    has_raft_access,
                },
                days,
            )?;
            say(&format!(
                "{}: valid for {days} days; copy the directory to its machine and pass it as --tls_dir",
                folder.display()
            ));
        }
    }
    Ok(ExitCode::SUCCESS)
}
