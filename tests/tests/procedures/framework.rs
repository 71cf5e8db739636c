//! A long-lived v1 framework. It resubscribes with its id, reconciles, acknowledges, and launches on request.
//!
//! It repeats a launch only if the master has not accepted it. One that is accepted has to run.

use std::collections::BTreeMap;
use std::io::Write;
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use cluster_tests::cluster::PATIENCE;
use cluster_tests::http::{Reader, Response};
use cluster_tests::processes::Trace;
use cluster_tests::wait::wait_until;
use openssl::ssl::{SslConnector, SslMethod};
use serde_json::{Value, json};

/// Longer than any test.
const STREAM_TIMEOUT: Duration = Duration::from_secs(3600);
/// Nothing refuses a connection to an address that no machine has.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const RESUBSCRIBE_PAUSE: Duration = Duration::from_millis(100);
const LIVE_STATES: [&str; 3] = ["TASK_STAGING", "TASK_STARTING", "TASK_RUNNING"];

struct Task {
    host: String,
    /// Set while a launch may have been accepted.
    agent: Option<Value>,
    /// A master has responded to its launch with 202.
    is_accepted: bool,
    statuses: Vec<Value>,
}

#[derive(Clone)]
struct Session {
    master: String,
    stream_id: String,
    socket: Arc<TcpStream>,
}

#[derive(Clone)]
struct Identity {
    tls: SslConnector,
    /// The line of the header.
    authorization: String,
}

#[derive(Default)]
struct State {
    info: Value,
    /// `None` in a cluster without TLS and authentication.
    identity: Option<Identity>,
    masters: Vec<String>,
    session: Option<Session>,
    tasks: BTreeMap<String, Task>,
    /// The last ERROR event, or other reason for a failed subscription.
    error: String,
    subscriptions: usize,
    is_dropped: bool,
}

#[derive(Clone)]
struct Shared {
    state: Arc<Mutex<State>>,
    /// Each task appends its process id to a file here.
    traces: PathBuf,
}

pub(crate) struct Framework(Shared);

impl Framework {
    /// It is stopped until [`Framework::restart`].
    pub(crate) fn new(info: Value, traces: &Path) -> Self {
        let state = State {
            info,
            ..State::default()
        };
        let framework = Framework(Shared {
            state: Arc::new(Mutex::new(state)),
            traces: traces.to_owned(),
        });
        let shared = framework.0.clone();
        std::thread::spawn(move || shared.run());
        framework
    }

    /// Uses the files that `mesoraft tokens create framework --dir` has written.
    pub(crate) fn authenticate(&self, directory: &Path) -> Result<()> {
        let credential = std::fs::read_to_string(directory.join("credential"))?;
        let (principal, secret) = credential.trim().split_once(' ').context("no credential")?;
        let login = openssl::base64::encode_block(format!("{principal}:{secret}").as_bytes());
        let mut tls = SslConnector::builder(SslMethod::tls())?;
        tls.set_ca_file(directory.join("ca.pem"))?;
        let mut state = self.0.lock();
        state.info["principal"] = json!(principal);
        state.identity = Some(Identity {
            tls: tls.build(),
            authorization: format!("Authorization: Basic {login}\r\n"),
        });
        Ok(())
    }

    /// Restarts the scheduler with its stored id and this list of masters. With an empty list it stays stopped.
    pub(crate) fn restart(&self, masters: &str) {
        let mut state = self.0.lock();
        state.masters = masters.split_terminator(',').map(str::to_owned).collect();
        if let Some(session) = state.session.take() {
            // The master may have closed it already.
            session.socket.shutdown(Shutdown::Both).ok();
        }
    }

    /// Tells the running scheduler of a further master.
    pub(crate) fn add_master(&self, master: &str) {
        self.0.lock().masters.push(master.to_owned());
    }

    pub(crate) fn id(&self) -> Result<String> {
        let id = self.0.lock().info["id"]["value"].as_str().map(str::to_owned);
        id.context("the framework has never subscribed")
    }

    /// How often it has received SUBSCRIBED.
    pub(crate) fn subscriptions(&self) -> usize {
        self.0.lock().subscriptions
    }

    /// Waits until the framework is told of its removal and its task's process is gone. Stops the scheduler.
    pub(crate) fn expect_torn_down(&self, task: &str) -> Result<()> {
        wait_until("the framework is removed and its task has ended", PATIENCE, || {
            let error = self.0.lock().error.clone();
            ensure!(error.contains("removed"), "last error: {error}");
            Ok(!self.process(task)?.is_alive())
        })?;
        self.restart("");
        Ok(())
    }

    /// Launches a task that prints `serving` and never ends, at the next offer of this host.
    pub(crate) fn launch(&self, task: &str, host: &str) -> Result<()> {
        let entry = Task {
            host: host.to_owned(),
            agent: None,
            is_accepted: false,
            statuses: Vec::new(),
        };
        self.0.lock().tasks.insert(task.to_owned(), entry);
        self.call_until_accepted(&json!({"type": "REVIVE"}))
    }

    /// Waits until the task runs, as its first and only process, and has never been reported as anything else.
    pub(crate) fn expect_running(&self, task: &str) -> Result<()> {
        self.wait_for_states(task, "runs", |states| {
            let has_left = states.iter().any(|state| !LIVE_STATES.contains(state));
            Ok(has_left || (states.contains(&"TASK_RUNNING") && self.process(task)?.is_alive()))
        })?;
        let statuses = self.statuses(task)?;
        let is_live = |status: &Value| LIVE_STATES.iter().any(|state| status["state"] == *state);
        ensure!(statuses.iter().all(is_live), "{task} should run: {}", json!(statuses));
        Ok(())
    }

    /// Waits until the framework was told of the task's end, and its process is gone.
    pub(crate) fn expect_ended(&self, task: &str) -> Result<()> {
        self.wait_for_states(task, "has ended", |states| {
            ensure!(!self.process(task)?.is_alive(), "its process is running");
            let state = states.last().context("no status")?;
            Ok(!LIVE_STATES.contains(state) && *state != "TASK_UNREACHABLE")
        })
    }

    pub(crate) fn kill(&self, task: &str) -> Result<()> {
        self.call_until_accepted(&json!({"type": "KILL", "kill": {"task_id": {"value": task}}}))?;
        self.wait_for_states(task, "is killed", |states| Ok(states.contains(&"TASK_KILLED")))?;
        self.expect_ended(task)
    }

    fn process(&self, task: &str) -> Result<Trace> {
        let file = self.0.traces.join(task);
        let text = std::fs::read_to_string(&file).context("its process has not started")?;
        let pid = text.trim().parse();
        Trace::read(&file, pid.with_context(|| format!("expected one process: {text:?}"))?)
    }

    fn statuses(&self, task: &str) -> Result<Vec<Value>> {
        Ok(self.0.lock().tasks.get(task).context("no such task")?.statuses.clone())
    }

    fn wait_for_states(&self, task: &str, what: &str, holds: impl Fn(&[&str]) -> Result<bool>) -> Result<()> {
        let waited = wait_until(&format!("{task} {what}"), PATIENCE, || {
            let statuses = self.statuses(task)?;
            let states: Vec<&str> = statuses.iter().filter_map(|status| status["state"].as_str()).collect();
            holds(&states)
        });
        waited.with_context(|| {
            let state = self.0.lock();
            let task = state.tasks.get(task).map(|task| json!([task.agent, task.statuses]));
            format!("agent and statuses: {}; last error: {}", json!(task), state.error)
        })
    }

    fn call_until_accepted(&self, call: &Value) -> Result<()> {
        wait_until(&format!("{call} is accepted"), PATIENCE, || {
            self.0.call(call.clone()).map(|()| true)
        })
    }
}

impl Drop for Framework {
    fn drop(&mut self) {
        self.0.lock().is_dropped = true;
        self.restart("");
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Tries the masters in turn, so it needs no redirects.
    fn run(&self) {
        while !self.lock().is_dropped {
            let masters = self.lock().masters.clone();
            for master in masters {
                let Ok(subscription) = self.subscribe(&master) else {
                    continue;
                };
                let Err(error) = self.follow(subscription);
                let mut state = self.lock();
                state.session = None;
                if !state.error.starts_with("ERROR") {
                    state.error = format!("{master}: {error:#}");
                }
                break;
            }
            std::thread::sleep(RESUBSCRIBE_PAUSE);
        }
    }

    fn subscribe(&self, master: &str) -> Result<(Session, Reader)> {
        let call = cluster_tests::subscriber::subscribe_call(&self.lock().info);
        let (socket, mut reader) = self.post(master, "", &call, STREAM_TIMEOUT)?;
        let head = reader.response_head()?;
        ensure!(head.status == 200, "SUBSCRIBE returned {}", head.status);
        let session = Session {
            master: master.to_owned(),
            stream_id: head.header("mesos-stream-id").unwrap_or_default().to_owned(),
            socket: Arc::new(socket),
        };
        Ok((session, reader))
    }

    fn follow(&self, (session, mut reader): (Session, Reader)) -> Result<std::convert::Infallible> {
        loop {
            let record = String::from_utf8(reader.chunk()?.context("the stream ended")?)?;
            let event: Value = serde_json::from_str(record.split_once('\n').context("no record length")?.1)?;
            let handled = match event["type"].as_str().unwrap_or_default() {
                "SUBSCRIBED" => {
                    let mut state = self.lock();
                    ensure!(state.masters.contains(&session.master), "the scheduler was stopped");
                    state.info["id"] = event["subscribed"]["framework_id"].clone();
                    state.session = Some(session.clone());
                    state.subscriptions += 1;
                    state.error.clear();
                    drop(state);
                    self.reconcile()
                }
                "OFFERS" => {
                    let offers = event["offers"]["offers"].as_array().context("no offers")?;
                    offers.iter().try_for_each(|offer| self.use_offer(offer))
                }
                "UPDATE" => self.update(&event["update"]["status"]),
                "ERROR" => {
                    self.lock().error = format!("ERROR {}", event["error"]["message"]);
                    bail!("the master sent an error")
                }
                _ => Ok(()),
            };
            // Closing the stream would remove a framework without a failover timeout. A deposed master closes it.
            if let Err(error) = handled {
                eprintln!("a call to {} failed: {error:#}", session.master);
            }
        }
    }

    fn reconcile(&self) -> Result<()> {
        let state = self.lock();
        let open = state.tasks.iter().filter(|(_, task)| {
            let is_live = |status: &Value| LIVE_STATES.iter().any(|state| status["state"] == *state);
            task.agent.is_some() && task.statuses.iter().all(is_live)
        });
        let tasks: Vec<Value> = open
            .map(|(id, task)| json!({"task_id": {"value": id}, "agent_id": task.agent}))
            .collect();
        drop(state);
        self.call(json!({"type": "RECONCILE", "reconcile": {"tasks": tasks}}))
    }

    fn use_offer(&self, offer: &Value) -> Result<()> {
        let resources = [("cpus", 0.1), ("mem", 32.0)];
        let has = |(name, amount): (&str, f64)| {
            let mut offered = offer["resources"].as_array().into_iter().flatten();
            offered.any(|resource| resource["name"] == name && resource["scalar"]["value"].as_f64() >= Some(amount))
        };
        let mut state = self.lock();
        let mut tasks = state.tasks.iter_mut();
        let wanted = tasks.find(|(_, task)| task.agent.is_none() && offer["hostname"] == task.host);
        let Some((id, task)) = wanted.filter(|_| resources.into_iter().all(has)) else {
            drop(state);
            return self.call(json!({"type": "DECLINE", "decline": {"offer_ids": [offer["id"]]}}));
        };
        task.agent = Some(offer["agent_id"].clone());
        let id = id.clone();
        drop(state);
        let command = format!(
            "echo serving; echo $$ >> {}; exec sleep 3600",
            self.traces.join(&id).display()
        );
        let task = json!({
            "name": id, "task_id": {"value": id}, "agent_id": offer["agent_id"], "command": {"value": command},
            "resources": resources.map(|(name, value)| json!({"name": name, "type": "SCALAR", "scalar": {"value": value}})),
        });
        self.call(json!({"type": "ACCEPT", "accept": {
            "offer_ids": [offer["id"]], "operations": [{"type": "LAUNCH", "launch": {"task_infos": [task]}}],
        }}))?;
        self.lock().tasks.entry(id).and_modify(|task| task.is_accepted = true);
        Ok(())
    }

    fn update(&self, status: &Value) -> Result<()> {
        let id = status["task_id"]["value"].as_str().unwrap_or_default();
        if let Some(task) = self.lock().tasks.get_mut(id) {
            let is_unknown = !task.is_accepted && status["reason"] == "REASON_RECONCILIATION";
            let is_rejected = is_unknown || status["reason"] == "REASON_INVALID_OFFERS";
            if is_rejected && task.statuses.is_empty() && !LIVE_STATES.iter().any(|state| status["state"] == *state) {
                (task.agent, task.is_accepted) = (None, false);
            } else {
                task.statuses.push(status.clone());
            }
        }
        if status.get("uuid").is_none() {
            return Ok(());
        }
        self.call(json!({"type": "ACKNOWLEDGE", "acknowledge": {
            "agent_id": status["agent_id"], "task_id": status["task_id"], "uuid": status["uuid"],
        }}))
    }

    fn call(&self, mut call: Value) -> Result<()> {
        let state = self.lock();
        let session = state.session.clone();
        let session = session.with_context(|| format!("not subscribed: {}", state.error))?;
        call["framework_id"] = state.info["id"].clone();
        drop(state);
        let header = format!("Mesos-Stream-Id: {}\r\n", session.stream_id);
        let response: Response = self
            .post(&session.master, &header, &call, PATIENCE)?
            .1
            .response(false)?;
        ensure!(response.status == 202, "{}: {}", response.status, response.text());
        Ok(())
    }

    /// `cluster_tests::http` identifies a server by its port, which all masters here share.
    fn post(&self, master: &str, headers: &str, call: &Value, timeout: Duration) -> Result<(TcpStream, Reader)> {
        let (identity, body) = (self.lock().identity.clone(), call.to_string());
        let address: SocketAddr = master.parse()?;
        let mut socket = TcpStream::connect_timeout(&address, CONNECT_TIMEOUT)?;
        let authorization = identity.as_ref().map_or("", |it| &it.authorization);
        let request = format!(
            "POST /api/v1/scheduler HTTP/1.1\r\nHost: {master}\r\nContent-Type: application/json\r\n\
             Accept: application/json\r\n{authorization}{headers}Content-Length: {}\r\n\r\n{body}",
            body.len()
        );
        let reader = Reader::new(socket.try_clone()?, Instant::now() + timeout);
        let Some(identity) = identity else {
            socket.write_all(request.as_bytes())?;
            return Ok((socket, reader));
        };
        socket.set_read_timeout(Some(PATIENCE))?;
        let mut tls = identity.tls.connect(&address.ip().to_string(), socket.try_clone()?)?;
        tls.write_all(request.as_bytes())?;
        Ok((socket, reader.with_tls(tls)))
    }
}
