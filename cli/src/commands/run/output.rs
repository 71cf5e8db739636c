//! Copies the output of a task to that of `mesoraft run`.

use std::collections::BTreeMap;
use std::io::Write;

use anyhow::Context;
use client::{AgentClient, Encoding, MasterList, Operator};
use command_framework::TaskRecord;

use crate::output::{complain, complain_of_gap};
use crate::sandbox::RemoteFile;

/// Bytes read of a task's output in one go.
const READ_BYTES: u64 = 64 * 1024;

/// Each keeps a grant and its connections.
const AGENT_CLIENTS_MAX: usize = 64;

/// How far the output of the tasks has been printed.
pub(super) struct Printed {
    /// By task and file.
    offsets: BTreeMap<(String, &'static str), u64>,
    operator: Operator,
    /// By address.
    agents: BTreeMap<String, AgentClient>,
}

impl Printed {
    pub(super) fn new(masters: &MasterList) -> Printed {
        Printed {
            offsets: BTreeMap::new(),
            operator: Operator::new(masters, Encoding::Protobuf, masters.seams()),
            agents: BTreeMap::new(),
        }
    }

    /// Prints what is new.
    pub(super) async fn catch_up(
        &mut self,
        masters: &MasterList,
        framework_id: &str,
        task: &TaskRecord,
    ) -> anyhow::Result<()> {
        if self.agents.len() > AGENT_CLIENTS_MAX {
            self.agents.pop_last();
        }
        let connect =
            |address: &String| AgentClient::new(address, Encoding::Protobuf, &masters.seams()).authorized_by(masters);
        let (agent, operator) = (
            self.agents
                .entry(task.agent_address.clone())
                .or_insert_with_key(connect),
            &self.operator,
        );
        for name in ["stdout", "stderr"] {
            let offset = self.offsets.entry((task.task_id.clone(), name)).or_insert(0);
            if masters.is_behind_gateway() {
                let file = RemoteFile {
                    operator,
                    framework_id,
                    task_id: &task.task_id,
                    name,
                };
                file.copy(offset, false, |bytes| {
                    print(name, bytes).map(std::ops::ControlFlow::Continue)
                })
                .await?;
            } else {
                copy(agent, &task.sandbox(framework_id), name, offset).await?;
            }
        }
        Ok(())
    }
}

async fn copy(agent: &AgentClient, sandbox: &str, file: &str, offset: &mut u64) -> anyhow::Result<()> {
    // Up to the size at the first read, so that a task that keeps writing does not starve the others.
    let mut end = u64::MAX;
    while *offset < end {
        let part = agent
            .read_retained(&format!("{sandbox}/{file}"), *offset, READ_BYTES)
            .await?;
        if part.size < *offset {
            complain(&format!("{file} was truncated or rotated; some output may be missing"));
            *offset = 0;
            continue;
        }
        complain_of_gap(file, *offset, part.offset);
        *offset = part.offset + part.data.len() as u64;
        if part.data.is_empty() {
            break;
        }
        end = end.min(part.size);
        print(file, &part.data)?;
    }
    Ok(())
}

fn print(file: &str, bytes: &[u8]) -> anyhow::Result<()> {
    let mut stream: Box<dyn Write> = match file {
        "stdout" => Box::new(std::io::stdout()),
        _ => Box::new(std::io::stderr()),
    };
    stream
        .write_all(bytes)
        .and_then(|()| stream.flush())
        .context("cannot print")
}
