//! A file in a task's sandbox, read through the leader.

use std::ops::ControlFlow;

use anyhow::Context;
use client::Operator;
use pages::path;

use crate::output::{complain, complain_of_gap};

/// How far from its end a file is searched for lines at first.
const TAIL_BYTES: u64 = 64 * 1024;

pub(crate) struct RemoteFile<'a> {
    pub(crate) operator: &'a Operator,
    pub(crate) framework_id: &'a str,
    pub(crate) task_id: &'a str,
    pub(crate) name: &'a str,
}

impl RemoteFile<'_> {
    /// Its bytes, and where the first of them is.
    async fn open(&self, parameters: &[(&str, &str)]) -> anyhow::Result<(client::Download, u64)> {
        let file = [
            ("framework", self.framework_id),
            ("id", self.task_id),
            ("path", self.name),
        ];
        let parameters = [&file, parameters].concat();
        let download = self.operator.download(&path::with(path::DOWNLOAD, &parameters)).await?;
        let offset = download
            .header(path::OFFSET_HEADER)
            .and_then(|offset| offset.parse().ok());
        Ok((download, offset.context("the master's response has no file offset")?))
    }

    /// Prints it from `offset` on, which is kept up to date.
    pub(crate) async fn copy(
        &self,
        offset: &mut u64,
        follow: bool,
        write: impl Fn(&[u8]) -> anyhow::Result<ControlFlow<()>>,
    ) -> anyhow::Result<()> {
        let (mut download, start) = self
            .open(&[
                ("offset", &offset.to_string()),
                ("follow", if follow { "true" } else { "" }),
            ])
            .await?;
        if start < *offset {
            complain(&format!("{} was truncated", self.name));
        }
        complain_of_gap(self.name, *offset, start);
        *offset = start;
        while let Some(bytes) = download.chunk().await? {
            if write(&bytes)?.is_break() {
                break;
            }
            *offset += bytes.len() as u64;
        }
        Ok(())
    }

    /// Where its last `lines` lines begin.
    pub(crate) async fn start_of_last(&self, lines: u64) -> anyhow::Result<u64> {
        let mut window = TAIL_BYTES;
        loop {
            let (mut download, start) = self.open(&[("tail", &window.to_string())]).await?;
            let (mut starts, mut position, mut follows_newline) =
                (std::collections::VecDeque::new(), start, start == 0);
            while let Some(bytes) = download.chunk().await? {
                for byte in bytes {
                    if follows_newline {
                        starts.push_back(position);
                    }
                    if starts.len() as u64 > lines {
                        starts.pop_front();
                    }
                    (position, follows_newline) = (position + 1, byte == b'\n');
                }
            }
            if starts.len() as u64 == lines {
                return Ok(starts.pop_front().unwrap_or(position));
            }
            // The beginning of a rotated file is not at 0.
            if start == 0 || position - start < window {
                return Ok(start);
            }
            window = window.saturating_mul(8);
        }
    }
}
