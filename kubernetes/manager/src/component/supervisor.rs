//! Keeps a component's program running, and checks its health.

use std::os::unix::process::ExitStatusExt;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use axum::http::{Request, Uri};
use kubernetes::supervision::{last_line, rotate_log};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::process::{Child, Command};
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};

use super::protocol::{Origin, Report, Settings};
use super::{REPORT_INTERVAL, STOP_GRACE, files, memory};

/// Enough to restore the largest database on a slow disk.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(1800);
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
const UNHEALTHY_PROBE_INTERVAL: Duration = Duration::from_millis(400);
/// An exit within this time of the start counts towards [`Report::crashes`].
const CRASH_WINDOW: Duration = Duration::from_secs(20);
const RESTART_PAUSE_SECONDS_MAX: u32 = 5;
const STUCK_AFTER: Duration = Duration::from_secs(60);
/// A program that is unhealthy for this long may hang, and is restarted.
const RESTART_AFTER: Duration = Duration::from_secs(600);
/// An API server reports that it is ready while it still loads its caches.
const WARM_UP: Duration = Duration::from_secs(30);

pub(super) struct Supervisor {
    reports: watch::Sender<Report>,
    report: Report,
    child: Option<Child>,
    settings: Option<Settings>,
    healthy_at: Instant,
    was_healthy: bool,
    /// Consecutive kills for memory before the end of a warm-up.
    early_kills: u32,
}

impl Supervisor {
    pub(super) fn new(reports: watch::Sender<Report>) -> Supervisor {
        Supervisor {
            reports,
            report: Report::default(),
            child: None,
            settings: None,
            healthy_at: Instant::now(),
            was_healthy: false,
            early_kills: 0,
        }
    }

    fn publish(&mut self) {
        self.report.is_stuck = self.healthy_at.elapsed() > STUCK_AFTER;
        self.report.is_starved = self.early_kills >= 2;
        self.reports
            .send_if_modified(|sent| std::mem::replace(sent, self.report.clone()) != self.report);
    }

    /// Returns only with an error.
    pub(super) async fn run(&mut self, settings: Settings) -> Result<()> {
        self.settings = Some(settings.clone());
        self.report.is_configured = true;
        self.publish();
        let prepared = timeout(
            PREPARE_TIMEOUT,
            spawn_blocking(move || files::prepare(&settings).map(|()| settings)),
        )
        .await;
        let mut settings = prepared.context("cannot prepare its files and data")???;
        let _proxy = super::peer_proxy::start(&mut settings).await?;
        let probe = Probe::new(&settings)?;
        let mut needs_data = settings
            .data
            .as_ref()
            .is_some_and(|data| !matches!(data.origin, Origin::New));
        loop {
            self.report.has_lost_data = needs_data && settings.data.as_ref().is_some_and(|data| !data.exists());
            let problem = match self.report.has_lost_data {
                true => "its data directory is missing".to_owned(),
                false => {
                    let kills = memory::kills();
                    let status = self.run_once(&settings, &probe).await?;
                    self.explain(status, memory::kills() > kills)
                }
            };
            needs_data |= self.was_healthy || settings.data.as_ref().is_some_and(|data| data.exists());
            (self.report.is_healthy, self.report.problem) = (false, Some(problem));
            self.report.is_bloated = false;
            self.report.crashes += 1;
            self.publish();
            sleep(Duration::from_secs(
                (self.report.crashes - 1).min(RESTART_PAUSE_SECONDS_MAX).into(),
            ))
            .await;
        }
    }

    fn explain(&mut self, status: ExitStatus, has_memory_kill: bool) -> String {
        if !has_memory_kill || status.signal() != Some(Signal::SIGKILL as i32) {
            self.early_kills = 0;
            return format!("it exited ({status}): {}", last_line(files::LOG.as_ref()));
        }
        tracing::warn!("the kernel has killed the program for memory");
        self.report.memory_killed_at = Some(crate::now());
        self.early_kills += 1;
        "it ran out of memory; raise --member_memory with `mesoraft kubernetes update`".to_owned()
    }

    async fn run_once(&mut self, settings: &Settings, probe: &Probe) -> Result<ExitStatus> {
        let mut command = Command::new(&settings.program);
        // The framework would take the executor's MESOS_* variables for its own flags.
        command
            .env_clear()
            .envs(std::env::var_os("PATH").map(|path| ("PATH", path)))
            .envs(&settings.environment);
        let child = command.args(&settings.arguments).stdin(Stdio::null()).spawn();
        self.child = Some(child.with_context(|| format!("cannot start {}", settings.program))?);
        tracing::info!(crashes = self.report.crashes, "started {}", settings.program);
        let (started_at, mut warm_at, mut warm_mb) = (Instant::now(), None, 0);
        loop {
            if let Err(error) = rotate_log(files::LOG.as_ref()) {
                tracing::warn!(%error, "cannot rotate the log");
            }
            let child = self.child.as_mut().context("the program has been stopped")?;
            if self.healthy_at.max(started_at).elapsed() > RESTART_AFTER {
                tracing::warn!("restarting the program, which has been unhealthy for {RESTART_AFTER:?}");
                child.start_kill()?;
            }
            let pause = if self.report.is_healthy {
                REPORT_INTERVAL
            } else {
                UNHEALTHY_PROBE_INTERVAL
            };
            let health = tokio::select! {
                status = child.wait() => return Ok(status?),
                health = async { sleep(pause).await; probe.check().await } => health,
            };
            self.report.is_healthy = health.is_ok();
            warm_at = warm_at.or(health.is_ok().then(|| Instant::now() + WARM_UP));
            let used_mb = child.id().and_then(memory::anonymous_mb).unwrap_or(0);
            if warm_at.is_some_and(|at| at <= Instant::now()) {
                self.early_kills = 0;
                // A restart would not help a program that needs this much for its data.
                self.report.is_bloated = settings.restart_mb.is_some_and(|it| used_mb > it.max(warm_mb * 3 / 2));
            } else {
                warm_mb = used_mb.max(warm_mb);
            }
            if started_at.elapsed() > CRASH_WINDOW {
                self.report.crashes = 0;
                self.report.problem = health
                    .err()
                    .map(|error| format!("its health check fails: {}", error.root_cause()));
            }
            if self.report.is_healthy {
                self.healthy_at = Instant::now();
                if !std::mem::replace(&mut self.was_healthy, true)
                    && let Some(Err(error)) = settings.data.as_ref().map(|data| data.remove_others())
                {
                    tracing::warn!("{error:#}");
                }
            }
            self.publish();
        }
    }

    pub(super) async fn stop(&mut self) -> Result<()> {
        if let Some(mut child) = self.child.take()
            && let Some(pid) = child.id()
        {
            kill(Pid::from_raw(pid.cast_signed()), Signal::SIGTERM)?;
            if timeout(STOP_GRACE, child.wait()).await.is_err() {
                child.kill().await?;
            }
        }
        self.settings.as_ref().map_or(Ok(()), files::clean_up)
    }
}

struct Probe {
    client: kube::Client,
    url: Uri,
}

impl Probe {
    fn new(settings: &Settings) -> Result<Probe> {
        let url: Uri = settings.health_url.parse()?;
        let mut origin = url.clone().into_parts();
        origin.path_and_query = Some("/".parse()?);
        let mut config = kube::Config::new(origin.try_into()?);
        // The address is this host's, and some components serve a self-signed certificate.
        (config.accept_invalid_certs, config.root_cert) = (true, Some(Vec::new()));
        config.default_retry = false;
        if let Some(user) = &settings.health_user {
            config.auth_info = serde_json::from_value(user.clone())?;
        }
        Ok(Probe {
            client: config.try_into()?,
            url,
        })
    }

    async fn check(&self) -> Result<()> {
        let check = async {
            let response = self
                .client
                .send(Request::get(self.url.path_and_query().map_or("/", |it| it.as_str())).body(Vec::new().into())?)
                .await?;
            let status = response.status();
            let body = response.into_body().collect_bytes().await?;
            // Requests are forbidden until the default roles are loaded.
            ensure!(status != 403, "the API server is still initializing");
            let body = String::from_utf8_lossy(&body);
            let failed = body.lines().find(|line| !line.starts_with("[+]")).unwrap_or_default();
            ensure!(status.is_success(), "{failed:.200} ({status})");
            Ok(())
        };
        timeout(PROBE_TIMEOUT, check).await.ok().context("timeout")?
    }
}
