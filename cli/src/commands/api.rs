//! `mesoraft api`: one HTTP request with the caller's identity.

use std::fs::File;
use std::io::{IsTerminal, Read};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use client::{AgentClient, Download, Encoding, MasterList, Operator};
use libprocess::Request;

use crate::credential::MasterFlags;
use crate::output::{write, write_lines};

const METHODS: [&str; 5] = ["GET", "POST", "PUT", "PATCH", "DELETE"];
const BODY_BYTES_MAX: u64 = 64 << 20;
/// Set from the identity, the address and the body.
const OWN_HEADERS: [&str; 4] = ["Authorization", "Content-Length", "Host", "Transfer-Encoding"];
/// Long enough to find out that the masters are behind a tunnel. `--at` needs no leader.
const ROUTE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Path and query, such as '/tasks?limit=10'; /help lists the endpoints
    #[arg(value_parser = path)]
    path: String,
    /// HTTP method [default: POST with --data or --field, otherwise GET]
    #[arg(short = 'X', long, value_parser = method)]
    method: Option<&'static str>,
    /// Request body; @FILE reads a file, and @- standard input
    #[arg(short, long, value_name = "BODY", conflicts_with = "field")]
    data: Option<String>,
    /// Field of a form, or with -X GET of the query; may be repeated
    #[arg(short, long, value_name = "NAME=VALUE", value_parser = field)]
    field: Vec<String>,
    /// Request header; may be repeated
    #[arg(short = 'H', long, value_name = "NAME: VALUE", value_parser = header)]
    header: Vec<(String, String)>,
    /// Send it to this master instead of the leader
    #[arg(long, value_name = "HOST[:PORT]", value_parser = one_master, conflicts_with = "agent")]
    at: Option<String>,
    /// Send it to the agent with this hostname or id
    #[arg(long, value_name = "AGENT")]
    agent: Option<String>,
    #[command(flatten)]
    masters: MasterFlags,
}

fn path(text: &str) -> Result<String, &'static str> {
    match text.starts_with('/') {
        true => Ok(percent_encoded(text, |byte| byte.is_ascii_graphic())),
        false => Err("expected a path that starts with '/'; --at and --agent choose the server"),
    }
}

fn method(text: &str) -> Result<&'static str, String> {
    let known = METHODS.into_iter().find(|it| it.eq_ignore_ascii_case(text));
    known.ok_or_else(|| format!("expected one of {}", METHODS.join(", ")))
}

fn field(text: &str) -> Result<String, &'static str> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    let encoded = |text| percent_encoded(text, |byte| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte));
    Ok(format!("{}={}", encoded(name), encoded(value)))
}

fn percent_encoded(text: &str, is_plain: fn(u8) -> bool) -> String {
    let encoded = |byte| match is_plain(byte) {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    text.bytes().map(encoded).collect()
}

fn header(text: &str) -> Result<(String, String), String> {
    let is_name = |name: &str| !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_graphic());
    let parts = text.split_once(':').filter(|(name, _)| is_name(name));
    let (name, value) = parts.ok_or("expected 'NAME: VALUE'")?;
    match OWN_HEADERS.iter().any(|it| it.eq_ignore_ascii_case(name)) {
        true => Err(format!("the command sets {name} itself")),
        false => Ok((name.to_owned(), value.trim().to_owned())),
    }
}

fn one_master(text: &str) -> Result<String, String> {
    match text.parse::<MasterList>().map_err(|it| it.to_string())?.addresses() {
        [only] => Ok(only.clone()),
        _ => Err("expected the address of one master".to_owned()),
    }
}

pub(crate) fn main(args: Args) -> Result<ExitCode> {
    let request = args.request()?;
    super::run_command(async {
        let masters = args.masters.checked().await?;
        let operator = Operator::new(&masters, Encoding::Protobuf, masters.seams());
        let response = match (args.at, args.agent) {
            (Some(master), _) => {
                tokio::time::timeout(ROUTE_TIMEOUT, operator.finder().find(None))
                    .await
                    .ok();
                operator.request_at(&master, request).await
            }
            (None, Some(name)) => agent(&masters, &operator, &name).await?.request(request).await,
            (None, None) => operator.request(request).await,
        };
        print(response?).await
    })?;
    Ok(ExitCode::SUCCESS)
}

impl Args {
    fn request(&self) -> Result<Request> {
        let (has_content, form) = (self.data.is_some() || !self.field.is_empty(), self.field.join("&"));
        let method = self.method.unwrap_or(if has_content { "POST" } else { "GET" });
        let mut request = Request::new(method, &self.path);
        match &self.data {
            Some(data) => request.body = body(data).with_context(|| format!("--data={data}"))?.into(),
            None if method == "GET" && has_content => {
                request.path.push(if self.path.contains('?') { '&' } else { '?' });
                request.path.push_str(&form);
            }
            None => request.body = form.into(),
        }
        let content_type = match request.body.trim_ascii_start().first() {
            Some(b'{' | b'[') => Some("application/json"),
            first => first.map(|_| "application/x-www-form-urlencoded"),
        };
        // The web UI's actions demand the last one, which no page of another site can make a browser send.
        let defaults = [
            ("Accept", Some("application/json")),
            ("Content-Type", content_type),
            ("Mesoraft-Request", Some("1")),
        ];
        for (name, value) in defaults {
            let is_given = self.header.iter().any(|(given, _)| given.eq_ignore_ascii_case(name));
            let header = value.filter(|_| !is_given).map(|value| (name.into(), value.to_owned()));
            request.headers.extend(header);
        }
        let given = self.header.iter().cloned();
        Ok(given.fold(request, |request, (name, value)| request.header(name, value)))
    }
}

/// Not `user_text::read`, because a body may be binary and is sent unchanged.
fn body(data: &str) -> Result<Vec<u8>> {
    let source: Box<dyn Read + '_> = match data.strip_prefix('@') {
        Some("-") => Box::new(std::io::stdin()),
        Some(path) => Box::new(File::open(path)?),
        None => Box::new(data.as_bytes()),
    };
    let mut body = Vec::new();
    source.take(BODY_BYTES_MAX + 1).read_to_end(&mut body)?;
    ensure!(
        body.len() as u64 <= BODY_BYTES_MAX,
        "it is larger than the limit of {BODY_BYTES_MAX} bytes"
    );
    Ok(body)
}

async fn agent(masters: &MasterList, operator: &Operator, name: &str) -> Result<AgentClient> {
    let agents = operator.get_agents().await?;
    let id = Some(super::agents::named(&agents, name)?);
    let agent = agents.agents.iter().find(|agent| agent.agent_info.id == id);
    let (agent, (_, address)) = agent
        .and_then(|agent| Some((agent, agent.pid.as_deref()?.split_once('@')?)))
        .with_context(|| format!("no agent '{name}' is registered; see `mesoraft agents list`"))?;
    let seams = masters.seams();
    seams.network.set_peer_name(address, &agent.agent_info.hostname);
    masters.require_direct(address, "the agent").await?;
    Ok(AgentClient::new(address, Encoding::Json, &seams).authorized_by(masters))
}

/// A pipe gets the exact bytes. A terminal gets whole lines without control characters, which any task could have written.
async fn print(mut response: Download) -> Result<()> {
    let (is_terminal, mut pending) = (std::io::stdout().is_terminal(), Vec::new());
    let write_text = |text: &[u8]| write_lines(String::from_utf8_lossy(text).lines());
    while let Some(chunk) = response.chunk().await? {
        let written = if is_terminal {
            let last_break = chunk.iter().rposition(|byte| *byte == b'\n');
            let complete = last_break.map_or(0, |index| pending.len() + index + 1);
            pending.extend_from_slice(&chunk);
            write_text(pending.drain(..complete).as_slice())
        } else {
            write(&chunk)
        };
        if written?.is_break() {
            return Ok(());
        }
    }
    write_text(&pending).map(drop)
}
