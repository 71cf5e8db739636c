//! Log output: to standard error, as text or JSON lines.

mod queue;
mod recent;
pub(crate) mod stderr;

use std::io;
use std::sync::OnceLock;

use anyhow::Context;
use clap::ValueEnum;
use tracing::Metadata;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::Directive;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::fmt::writer::MakeWriterExt;

use self::recent::Recent;
use crate::flags::Declaration;

/// Environment variable with a finer filter than `--logging_level`, in the syntax of `tracing`.
const FILTER_VARIABLE: &str = "RUST_LOG";

/// Flags about the log, the same for every long-running subcommand.
#[derive(Clone, Debug, clap::Args)]
#[command(next_help_heading = "Logging")]
pub(crate) struct LogFlags {
    /// Minimum severity to log. RUST_LOG, a tracing filter, takes precedence
    #[arg(long, setting = "LEVEL", default_value = "INFO", ignore_case = true)]
    pub(crate) logging_level: Level,

    /// Format of the log on standard error
    #[arg(long, setting = "FORMAT", default_value = "text")]
    pub(crate) log_format: Format,
}

/// Severities; the first four are Mesos's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
#[value(rename_all = "UPPER")]
pub(crate) enum Level {
    Debug,
    Info,
    Warning,
    Error,
    Trace,
}

/// Forms of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    Text,
    Json,
}

impl Level {
    fn directive(self) -> &'static str {
        match self {
            // The libraries below speak at every heartbeat when they may; what openraft warns of (a peer that does not
            // answer) is in the status, and we name an API server that does not answer ourselves.
            Level::Trace => "trace",
            Level::Debug => "debug,openraft=info,sled=info,h2=info,hyper=info,tonic=info,tower=info",
            Level::Info => "info,openraft=error,sled=warn,kube_client=off",
            Level::Warning => "warn,openraft=error,kube_client=off",
            Level::Error => "error,kube_client=off",
        }
    }
}

/// Makes each event one line without control characters: names in it must not forge another event or steer a terminal.
struct OneLine<T>(T);

impl<'a, T: MakeWriter<'a>> MakeWriter<'a> for OneLine<T> {
    type Writer = OneLine<T::Writer>;

    fn make_writer(&'a self) -> Self::Writer {
        OneLine(self.0.make_writer())
    }

    fn make_writer_for(&'a self, event: &Metadata<'_>) -> Self::Writer {
        OneLine(self.0.make_writer_for(event))
    }
}

impl<T: io::Write> io::Write for OneLine<T> {
    /// `tracing` writes an event in one piece.
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        // Nearly every line, and the leader logs one for each change.
        if let [line @ .., b'\n'] = event
            && line.iter().all(|byte| matches!(byte, b' '..=b'~'))
        {
            return self.0.write_all(event).map(|()| event.len());
        }
        let text = String::from_utf8_lossy(event);
        let line = user_text::escaped(text.trim_end_matches('\n')) + "\n";
        self.0.write_all(line.as_bytes()).map(|()| event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// Replaces the filter of the running process.
type Refilter = Box<dyn Fn(EnvFilter) + Send + Sync>;

/// The filter this process was started with, and how to replace it.
static STARTED: OnceLock<(String, Refilter)> = OnceLock::new();

static RECENT: Recent = Recent::new();

/// The latest lines that this process has logged.
pub(crate) fn recent() -> String {
    RECENT.text()
}

/// Makes this process log more, or as it was started again: 0 is that, 1 debug messages too, above it everything.
pub(crate) fn set_verbosity(level: u32) {
    let Some((started_with, refilter)) = STARTED.get() else {
        return;
    };
    refilter(EnvFilter::new(match level {
        0 => started_with,
        1 => Level::Debug.directive(),
        _ => Level::Trace.directive(),
    }));
}

/// Sets up logging for this process; to be called once.
pub(crate) fn start(flags: &LogFlags) -> anyhow::Result<()> {
    let text = std::env::var(FILTER_VARIABLE).unwrap_or_else(|_| flags.logging_level.directive().to_owned());
    let filter = EnvFilter::try_new(&text)
        .map_err(|error| anyhow::anyhow!("{FILTER_VARIABLE}='{text}' is not a valid log filter: {error}"))?;
    // In text, the master's spans would only repeat the fields of each line.
    let spans: Directive = match flags.log_format {
        Format::Text => "spans=off",
        Format::Json => "spans=error",
    }
    .parse()?;
    let with_spans = move |filter: EnvFilter| filter.add_directive(spans.clone());
    let builder = tracing_subscriber::fmt()
        .with_env_filter(with_spans(filter))
        // It would report a failed write, as on a full disk, with `eprintln!`, which then panics.
        .log_internal_errors(false)
        .with_writer(OneLine(stderr::Stderr::default().and(&RECENT)));
    // The filter can only be replaced by somebody who knows the format; it fails only when nothing logs any more.
    let (started, refilter): (_, Refilter) = match flags.log_format {
        Format::Text => {
            let builder = builder.with_ansi(false).with_filter_reloading();
            let handle = builder.reload_handle();
            let refilter = move |filter| drop(handle.reload(with_spans(filter)));
            (builder.try_init(), Box::new(refilter))
        }
        Format::Json => {
            let builder = builder.json().with_filter_reloading();
            let handle = builder.reload_handle();
            let refilter = move |filter| drop(handle.reload(with_spans(filter)));
            (builder.try_init(), Box::new(refilter))
        }
    };
    started.map_err(|error| anyhow::anyhow!("logging could not be started: {error}"))?;
    // Started once: there is nothing to replace.
    STARTED.set((text, refilter)).ok();
    Ok(())
}

/// The same for a service, which drops lines rather than wait for their reader.
pub(crate) fn start_service(flags: &LogFlags) -> anyhow::Result<()> {
    stderr::make_nonblocking().context("cannot start the thread that writes the log")?;
    start(flags)
}

/// Sets up quiet logging for commands that talk to a person: warnings only, unless `RUST_LOG` asks for more.
pub(crate) fn start_quiet() -> anyhow::Result<()> {
    start(&LogFlags {
        logging_level: Level::Error,
        log_format: Format::Text,
    })
}
