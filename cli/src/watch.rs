//! Showing an answer as a table or as JSON, once or whenever it changes.

use std::io::IsTerminal;
use std::time::Duration;

use client::OperatorError;
use serde::Serialize;

use crate::output::{Form, complain, write, write_lines};
use crate::terminal::CLEAR;

/// Between two looks at the cluster.
pub(crate) const INTERVAL: Duration = Duration::from_secs(1);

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
    /// Prints what `read` answers. A watch outlasts outages of the masters, and ends when nobody reads it any more.
    pub(crate) async fn show<T: Serialize>(
        self,
        read: impl AsyncFn() -> anyhow::Result<T>,
        lines: impl Fn(&T) -> Vec<String>,
    ) -> anyhow::Result<()> {
        let redraws = self.watch && self.output == Form::Table && std::io::stdout().is_terminal();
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
