//! `mesoraft tokens`: the tokens for `mesoraft join`.

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, ensure};
use client::Operator;
use enrollment::{Call, FrameworkUpdate, JoinToken, Role, SECOND, Token};

use crate::credential::MasterFlags;
use crate::duration::MesosDuration;
use crate::identity::joining::{Contacts, Session, deadline_after};
use crate::identity::{IdentityDir, now};
use crate::output::{Form, columns, from_now, say, say_json};

const HOUR: u64 = 3600 * SECOND;
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    masters: MasterFlags,
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Print a new token
    Create(Create),
    /// List the tokens, without their secrets
    List {
        /// Output format
        #[arg(short = 'o', long = "output", value_name = "FORMAT", default_value = "table")]
        output: Form,
    },
    /// Revoke a token; the identities that it has yielded stay
    Revoke {
        /// Its id in the list, or the token itself
        id: String,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, clap::ValueEnum)]
enum Kind {
    /// A machine that runs tasks
    Agent,
    /// A machine with a master, which gives full control of the cluster
    Master,
    /// A person or program that may do everything
    Operator,
    /// A person or program that reads the cluster's state, but no sandboxes
    Viewer,
    /// A scheduler that may use --roles and --users
    Framework,
    /// A program that reads the metrics of masters and agents, and the list of agents
    Monitor,
}

#[derive(Debug, clap::Args)]
struct Create {
    /// What the token yields
    role: Kind,
    /// Principal of an operator, viewer, framework or monitor
    #[arg(required_if_eq_any = [("role", "operator"), ("role", "viewer"), ("role", "framework"), ("role", "monitor")])]
    name: Option<String>,
    /// Time until it expires [default: 24hrs, or 2hrs for a master]
    #[arg(long = "ttl", value_name = "DURATION")]
    ttl: Option<MesosDuration>,
    /// How often it can be used [default: once, or without limit for agents and masters]
    #[arg(long = "uses", value_name = "N")]
    uses: Option<u32>,
    /// The only addresses with which machines may join, also through NAT; for a framework, those in its certificate
    /// [default: that of the host that uses the token]
    #[arg(long = "addresses", value_name = "IPS", value_delimiter = ',')]
    addresses: Vec<Ipv4Addr>,
    /// Mesos roles of a framework, which include their descendants [default: *]
    #[arg(long = "roles", value_name = "ROLES", value_delimiter = ',')]
    roles: Option<Vec<String>>,
    /// Users as which a framework runs tasks [default: nobody]
    #[arg(long = "users", value_name = "USERS", value_delimiter = ',')]
    users: Option<Vec<String>>,
    /// Whether a framework's executors have to send their tokens, which v0 executors cannot [default: true]
    #[arg(long = "executor_tokens", value_name = "BOOL")]
    executor_tokens: Option<bool>,
    /// What a framework may ask for although it may not run as root, as for `identities update`
    #[arg(long = "grant", value_name = "GRANTS", value_delimiter = ',', value_parser = authorization::parse_grant)]
    grant: Vec<String>,
    /// Use the token at once, and write the identity into this directory
    #[arg(long = "dir", value_name = "DIR", requires = "name")]
    dir: Option<PathBuf>,
}

pub(crate) fn main(args: Args) -> Result<ExitCode> {
    super::run_command(async {
        let masters = args.masters.operator().await?;
        match args.action {
            Action::Create(flags) => flags.run(&masters).await?,
            Action::List { output } => list(masters.enrollment(&Call::Tokens).await??, output)?,
            Action::Revoke { id } => {
                let id = format!(
                    "{:.12}",
                    JoinToken::parse(&id).map_or(id, |token| Token::digest_of(&token.secret))
                );
                masters.enrollment::<()>(&Call::RevokeToken(id.clone())).await??;
                say(&format!("revoked the token {id}"));
            }
        }
        Ok(ExitCode::SUCCESS)
    })
}

impl Create {
    async fn run(self, masters: &Operator) -> Result<()> {
        ensure!(
            self.role == Kind::Framework
                || (self.roles.is_none()
                    && self.users.is_none()
                    && self.executor_tokens.is_none()
                    && self.grant.is_empty()),
            "--roles, --users, --grant and --executor_tokens are for frameworks"
        );
        let mut token = with_defaults(match self.role {
            Kind::Agent => Role::Agent,
            Kind::Master => Role::Master,
            Kind::Operator => Role::Operator,
            Kind::Viewer => Role::Viewer,
            Kind::Monitor => Role::Monitor,
            Kind::Framework => framework(self.roles.map(sorted), self.users.map(sorted)),
        });
        (token.principal, token.addresses) = (self.name.unwrap_or_default(), self.addresses);
        token.uses_left = self.uses.or(token.uses_left);
        token.lifetime = self
            .ttl
            .map_or(Ok(token.lifetime), |ttl| ttl.0.as_micros().try_into())?;
        let mut update = FrameworkUpdate::default();
        (update.principal, update.executor_tokens) = (token.principal.clone(), self.executor_tokens);
        update.grant = self.grant;
        let token = create(masters, token).await?;
        if update.executor_tokens.is_some() || !update.grant.is_empty() {
            super::identities::update_framework(masters, update).await?;
        }
        match self.dir {
            Some(dir) => {
                // The masters may be reachable only on the path that this command has taken.
                let (role, mut contacts) = (token.role.clone(), Contacts::default());
                contacts.known = masters.finder().known();
                let session = Session::open(token, &contacts, deadline_after(JOIN_TIMEOUT)?).await?;
                session
                    .enroll_into(&role, &IdentityDir::new(dir), session.request())
                    .await?
            }
            None => say(&token.to_text()),
        }
        Ok(())
    }
}

/// Roles or users in the form in which the masters compare them.
pub(super) fn sorted(names: Vec<String>) -> Vec<String> {
    let mut names = Vec::from_iter(names.into_iter().map(|name| name.trim().to_owned()));
    names.sort();
    names
}

/// With the defaults for what is not given.
pub(super) fn framework(roles: Option<Vec<String>>, users: Option<Vec<String>>) -> Role {
    Role::Framework {
        roles: roles.unwrap_or_else(|| vec!["*".to_owned()]),
        users: users.unwrap_or_else(|| vec!["nobody".to_owned()]),
    }
}

/// A token for one identity of a client.
pub(super) async fn create_for(masters: &Operator, principal: &str, role: Role) -> Result<JoinToken> {
    let mut token = with_defaults(role);
    principal.clone_into(&mut token.principal);
    create(masters, token).await
}

fn with_defaults(role: Role) -> Token {
    let mut token = Token {
        lifetime: if role == Role::Master { 2 * HOUR } else { 24 * HOUR },
        ..Token::default()
    };
    (token.uses_left, token.role) = ((!role.is_service()).then_some(1), role);
    token
}

/// The masters get only a hash of its secret.
async fn create(masters: &Operator, mut token: Token) -> Result<JoinToken> {
    let secret = rand::random();
    token.digest = Token::digest_of(&secret);
    Ok(JoinToken::new(
        token.role.clone(),
        &masters.enrollment(&Call::CreateToken(token)).await??,
        secret,
    ))
}

pub(super) async fn print_join_commands(
    masters: &Operator,
    has_kubernetes: bool,
    masters_run_tasks: bool,
) -> Result<()> {
    let flag = if has_kubernetes { " --kubernetes" } else { "" };
    let of_masters = if masters_run_tasks { "" } else { " --agent=false" };
    for (role, place, own_flag) in [
        (Role::Master, "each master's machine", of_masters),
        (Role::Agent, "each machine that only runs tasks", ""),
    ] {
        let token = with_defaults(role);
        say("");
        say(&format!(
            "To join {place}, run there within {} hours:",
            token.lifetime / HOUR
        ));
        say(&format!(
            "  mesoraft join{flag}{own_flag} {}",
            create(masters, token).await?.to_text()
        ));
    }
    say("");
    Ok(())
}

fn list(mut tokens: Vec<Token>, output: Form) -> Result<()> {
    tokens.sort_by_key(|it| it.created_at);
    if output == Form::Json {
        return say_json(&tokens);
    }
    let row = |token: &Token| {
        let state = match token.uses_left {
            _ if token.is_revoked => "revoked".to_owned(),
            Some(0) => "used up".to_owned(),
            _ if token.expires_at() <= now() => "expired".to_owned(),
            Some(left) => format!("{} left", pages::text::count(left.into(), "use")),
            None => "valid".to_owned(),
        };
        [
            token.id().to_owned(),
            token.role.name().to_owned(),
            token.principal.clone(),
            from_now(token.expires_at()),
            state,
        ]
    };
    columns(["id", "role", "principal", "expiry", "state"], tokens.iter().map(row))
        .iter()
        .for_each(|line| say(line));
    Ok(())
}
