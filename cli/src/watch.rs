//! Showing an answer as a table or as JSON, once or whenever it changes.

use std::io::IsTerminal;
use std::time::{Duration, Instant};

use client::OperatorError;
use pages::text::usage_notes;
use pages::view::Measurement;
use serde::Serialize;

use crate::output::{Form, complain, write, write_lines};
use crate::terminal::CLEAR;
use crate::views::DETAILS;

/// Between two looks at the cluster.
pub(crate) const INTERVAL: Duration = Duration::from_secs(1);
/// How long to wait for pending usage, and how often to check it.
const USAGE_TIMEOUT: Duration = Duration::from_secs(2);
const USAGE_INTERVAL: Duration = Duration::from_millis(150);

/// The flags of commands that show something that changes.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct ViewFlags {
    /// Output format
    #[arg(short = 'o', long = "output", value_name = "FORMAT", default_value = "table")]
    output: Form,

    /// Print the output again whenever it changes; with -o json, one line per change
    #[arg(short = 'w', long)]
    watch: bool,
}

impl ViewFlags {
    fn redraws(self) -> bool {
        self.watch && self.output == Form::Table && std::io::stdout().is_terminal()
    }

    /// Like [`ViewFlags::show`], for a page with actual usage. `read` gets the parameter that requests it.
    ///
    /// The leader measures in the background, so a single output waits briefly for pending figures. A watch that appends its
    /// output leaves usage out, because that changes all the time.
    pub(crate) async fn show_with_usage<T: Serialize>(
        self,
        read: impl AsyncFn((&'static str, &'static str)) -> anyhow::Result<T>,
        usages: impl Fn(&T) -> Vec<&Measurement>,
        lines: impl Fn(&T) -> Vec<String>,
    ) -> anyhow::Result<()> {
        let details = if self.watch && !self.redraws() {
            (DETAILS.0, "false")
        } else {
            DETAILS
        };
        let deadline = Instant::now() + USAGE_TIMEOUT;
        let settled = async || loop {
            let view = read(details).await?;
            if self.watch || Instant::now() >= deadline || !usages(&view).iter().any(|usage| usage.pending) {
                return Ok(view);
            }
            tokio::time::sleep(USAGE_INTERVAL).await;
        };
        let with_notes = |view: &T| {
            let notes = usage_notes(usages(view));
            if std::io::stdout().is_terminal() {
                return [lines(view), notes].concat();
            }
            // A script would take them for rows.
            notes.iter().for_each(|note| complain(note));
            lines(view)
        };
        self.show(settled, with_notes).await
    }

    /// Prints what `read` answers. A watch outlasts outages of the masters, and ends when nobody reads it any more.
    pub(crate) async fn show<T: Serialize>(
        self,
        read: impl AsyncFn() -> anyhow::Result<T>,
        lines: impl Fn(&T) -> Vec<String>,
    ) -> anyhow::Result<()> {
        let redraws = self.redraws();
        let (mut view, mut shown) = (read().await?, String::new());
        loop {
            let json = serde_json::to_string(&view)?;
            if redraws || json != shown {
                let text = match self.output {
                    Form::Json if self.watch => vec![json.clone()],
                    Form::Json => serde_json::to_string_pretty(&view)?
                        .lines()
                        .map(str::to_owned)
                        .collect(),
                    Form::Table if self.watch && !redraws => [lines(&view), vec![String::new()]].concat(),
                    Form::Table => lines(&view),
                };
                let is_closed = (redraws && write(CLEAR.as_bytes())?.is_break()) || write_lines(text)?.is_break();
                if is_closed || !self.watch {
                    return Ok(());
                }
                shown = json;
            }
            view = loop {
                tokio::time::sleep(INTERVAL).await;
                match read().await {
                    Err(error) if matches!(error.downcast_ref(), Some(OperatorError::Unavailable { .. })) => {
                        complain(&format!("{error:#}; retrying"))
                    }
                    view => break view?,
                }
            };
        }
    }
}
