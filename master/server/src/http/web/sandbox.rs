//! The files of a task, read from its agent.
//!
//! Uses only what Apache Mesos agents have: LIST_FILES and READ_FILE, which unlike `/files/read` returns bytes unchanged, and the
//! virtual path of an executor's latest run (Mesos `src/slave/paths.cpp`, `getExecutorVirtualPath`).

use authorization::Action;
use pages::view::{Directory, Entry, File, FilePart, TaskRow};
use prost::Message;
use proto::v1::FileInfo;
use proto::v1::agent::{Call, Response, call, response};
use user_text::printable;

use super::agent_client::AgentClient;
use super::query::Query;
use super::scene::agent_address;
use super::{Web, refusal, tasks};
use crate::actor::reply::Answer;
use crate::security::visible::Visible;

/// Of the answer to LIST_FILES: some 40,000 entries.
const LISTING_BYTES_MAX: usize = 8 << 20;
/// Of the answer to READ_FILE: one part and its envelope.
const PART_BYTES_MAX: usize = FilePart::BYTES_MAX as usize + 1024;

/// The sandbox of one task, for one reader. Not `Debug`: it holds a credential.
pub(super) struct Sandbox {
    agent: AgentClient,
    /// As the agent names it.
    root: String,
    pub(super) task: TaskRow,
}

/// A path within a sandbox, without empty steps. Errors: it leads upwards.
pub(super) fn inner_path(path: &str) -> Result<String, Answer> {
    // Agents on Windows take either separator.
    if path.split(['/', '\\']).any(|step| step == "..") || path.contains('\0') {
        return Err(refusal(400, format!("The path '{path}' must stay within the sandbox.")));
    }
    Ok(path
        .split('/')
        .filter(|step| !matches!(*step, "" | "."))
        .collect::<Vec<_>>()
        .join("/"))
}

impl Sandbox {
    /// That of the task which the query names.
    pub(super) async fn open(web: &Web, query: &Query) -> Result<Sandbox, Answer> {
        let registry = &web.context.published.load_full().registry;
        let (framework, task) = tasks::find(registry, query)?;
        let executor = tasks::executor(registry, task);
        let user = &tasks::container_user(framework, task, executor.as_ref());
        if !query.rights.allows_in(framework, Action::AccessSandboxes, user) {
            return Err(refusal(
                403,
                format!("The master's ACLs do not let you read sandboxes of the user '{user}'."),
            ));
        }
        if tasks::latest(registry, &framework.id, &task.id) != Some(task) {
            return Err(refusal(
                404,
                "This task's id was reused. Only the files of its latest run can be read.",
            ));
        }
        let address = agent_address(registry, &task.agent_id).ok_or_else(|| {
            refusal(
                404,
                "The agent that has this task's files is no longer part of the cluster.",
            )
        })?;
        let executor_id = tasks::executor_id(task);
        let mut sandbox = Sandbox {
            agent: AgentClient::new(web, query, address),
            root: format!("/frameworks/{}/executors/{executor_id}/runs/latest", framework.id),
            task: tasks::row(registry, framework, task),
        };
        if task.executor_id.is_some() {
            // The default executor gives each task a directory; the tasks of other executors share their sandbox.
            let own = format!("tasks/{}", task.id);
            let is_default = executor.is_some_and(|info| info.r#type() == proto::v1::executor_info::Type::Default);
            if is_default || sandbox.has_directory(&own).await? {
                sandbox.root = sandbox.locate(&own)?;
            }
        }
        Ok(sandbox)
    }

    async fn has_directory(&mut self, path: &str) -> Result<bool, Answer> {
        match self.list(path).await {
            Ok(_) => Ok(true),
            Err(Answer::Response(refused)) if matches!(refused.status, 400 | 404) => Ok(false),
            Err(other) => Err(other),
        }
    }

    fn locate(&self, path: &str) -> Result<String, Answer> {
        Ok(format!("{}/{}", self.root, inner_path(path)?)
            .trim_end_matches('/')
            .to_owned())
    }

    async fn call(&mut self, call: Call, path: &str, bytes_max: usize) -> Result<Response, Answer> {
        let (status, body) = self.agent.call(&call, bytes_max).await?;
        let said = || printable(String::from_utf8_lossy(&body).trim(), 300);
        Err(match status {
            200 => {
                return Response::decode(body)
                    .map_err(|error| refusal(502, format!("The agent's response cannot be read: {error}.")));
            }
            400 => refusal(400, format!("The agent cannot read '{path}': {}", said())),
            401 => self.agent.unauthorized().into(),
            403 => refusal(403, "The agent's ACLs do not let you read this sandbox."),
            404 => refusal(
                404,
                format!("The agent has no '/{path}' in this sandbox. It does not exist yet, or was removed."),
            ),
            _ => refusal(502, format!("The agent responded with {status}: {}", said())),
        })
    }

    async fn list(&mut self, path: &str) -> Result<Vec<FileInfo>, Answer> {
        let call = Call {
            r#type: Some(call::Type::ListFiles.into()),
            list_files: Some(call::ListFiles {
                path: self.locate(path)?,
            }),
            ..Call::default()
        };
        Ok(self
            .call(call, path, LISTING_BYTES_MAX)
            .await?
            .list_files
            .unwrap_or_default()
            .file_infos)
    }

    /// The size of a file, and up to `length` bytes of it.
    pub(super) async fn read(&mut self, path: &str, offset: u64, length: u64) -> Result<response::ReadFile, Answer> {
        let call = Call {
            r#type: Some(call::Type::ReadFile.into()),
            read_file: Some(call::ReadFile {
                path: self.locate(path)?,
                offset,
                length: Some(length),
            }),
            ..Call::default()
        };
        let answer = self.call(call, path, PART_BYTES_MAX).await?;
        answer
            .read_file
            .ok_or_else(|| refusal(502, "The agent's response contains no file."))
    }

    /// Where output continues, if the last read has asked for a part that was rotated away or discarded.
    pub(super) fn next_offset(&self) -> Option<u64> {
        self.agent.next_offset
    }

    /// The part that begins at `offset`; without one the last whole lines.
    pub(super) async fn part(&mut self, path: &str, offset: Option<u64>) -> Result<FilePart, Answer> {
        let size = self.read(path, 0, 0).await?.size;
        let mut start = offset.unwrap_or(size.saturating_sub(FilePart::BYTES_MAX)).min(size);
        let mut read = self.read(path, start, FilePart::BYTES_MAX).await?;
        if let Some(next) = self.next_offset() {
            start = next;
            read = self.read(path, start, FilePart::BYTES_MAX).await?;
        }
        let first_line = memchr::memchr(b'\n', &read.data).map(|end| end + 1);
        let cut = first_line
            .filter(|end| offset.is_none() && start > 0 && *end < read.data.len())
            .unwrap_or(0);
        Ok(FilePart {
            path: inner_path(path)?,
            size: read.size,
            offset: start.saturating_add(cut as u64),
            end: start.saturating_add(read.data.len() as u64),
            text: String::from_utf8_lossy(&read.data[cut..]).into_owned(),
        })
    }
}

fn entry(info: &FileInfo) -> Entry {
    Entry {
        name: info.path.rsplit('/').next().unwrap_or_default().to_owned(),
        is_directory: info.mode() & 0o170_000 == 0o040_000,
        size: info.size(),
        modified_at: info.mtime.and_then(|time| u64::try_from(time.nanoseconds / 1000).ok()),
        mode: info.mode(),
    }
}

pub(super) async fn directory(web: &Web, query: &Query) -> Result<Directory, Answer> {
    let (path, window) = (inner_path(query.get("path").unwrap_or_default())?, query.window()?);
    let _permit = web.admit_stream()?;
    let mut sandbox = Sandbox::open(web, query).await?;
    let mut entries: Vec<Entry> = sandbox.list(&path).await?.iter().map(entry).collect();
    entries.sort_by(|one, other| (!one.is_directory, &one.name).cmp(&(!other.is_directory, &other.name)));
    Ok(Directory {
        task: sandbox.task,
        path,
        entries: window.list(
            entries.len(),
            entries.into_iter().skip(window.offset).take(window.limit),
        ),
    })
}

pub(super) async fn file(web: &Web, query: &Query) -> Result<File, Answer> {
    let mut sandbox = Sandbox::open(web, query).await?;
    let part = sandbox.part(query.required("path")?, query.number("offset")?).await?;
    Ok(File {
        task: sandbox.task,
        part,
    })
}
