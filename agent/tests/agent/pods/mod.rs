//! What pods need of an agent: containers of a group that share volumes, see secrets, run as their users and are checked. Here is what
//! several of these tests use.

mod checks;
mod images;
mod links;
mod ownership;
mod sessions;
mod volumes;

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use client::{AgentClient, ContainerOutput, ContainerSession, Encoding, OperatorError, SessionEvent};
use proto::internal::StatusUpdateMessage;
use proto::v1::health_check::HttpCheckInfo;
use proto::v1::task_status::Reason;
use proto::v1::tty_info::WindowSize;
use proto::v1::volume::{Mode, Source, source};
use proto::v1::{
    CheckInfo, CheckStatusInfo, CommandInfo, ContainerId, ContainerInfo, Environment, HealthCheck, Image, Secret,
    TaskInfo, TaskState, TaskStatus, TtyInfo, Volume, check_info, check_status_info, container_info, environment,
    health_check, image, secret,
};
use seams::Seams;
use serde_json::json;
use sha2::{Digest, Sha256};

use crate::support::{self, AGENT, AgentProcess, FRAMEWORK, Master, group, shell};
use tar::EntryType;

const SECRET: &str = "the-secret-of-the-pod";

fn volume(container_path: &str, mode: Mode, source: Source) -> Volume {
    Volume {
        container_path: container_path.into(),
        mode: mode as i32,
        source: Some(source),
        ..Default::default()
    }
}

fn host(path: &Path) -> Source {
    Source {
        r#type: Some(source::Type::HostPath as i32),
        host_path: Some(source::HostPath {
            path: path.display().to_string(),
            mount_propagation: None,
        }),
        ..Default::default()
    }
}

fn shared(path: &str) -> Source {
    Source {
        r#type: Some(source::Type::SandboxPath as i32),
        sandbox_path: Some(source::SandboxPath {
            r#type: Some(source::sandbox_path::Type::Parent as i32),
            path: path.into(),
        }),
        ..Default::default()
    }
}

fn secret_source(content: &str) -> Source {
    Source {
        r#type: Some(source::Type::Secret as i32),
        secret: Some(Secret {
            r#type: Some(secret::Type::Value as i32),
            value: Some(secret::Value {
                data: content.to_owned().into(),
            }),
            ..Default::default()
        }),
        ..Default::default()
    }
}

fn with_volumes(task: TaskInfo, volumes: Vec<Volume>) -> TaskInfo {
    TaskInfo {
        container: Some(ContainerInfo {
            r#type: container_info::Type::Mesos as i32,
            volumes,
            ..Default::default()
        }),
        ..task
    }
}

/// Files below `directory` that contain `text`.
fn files_with(directory: &Path, text: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_symlink() {
            continue;
        } else if path.is_dir() {
            found.extend(files_with(&path, text));
        } else if path.is_file() {
            let content = std::fs::read(&path).unwrap();
            let is_there = content.windows(text.len()).any(|part| part == text.as_bytes());
            found.extend(is_there.then_some(path));
        }
    }
    found
}

fn run_of(work_dir: &Path, executor: &str) -> PathBuf {
    let runs = work_dir.join(format!(
        "slaves/{AGENT}/frameworks/{FRAMEWORK}/executors/{executor}/runs"
    ));
    std::fs::read_dir(runs).unwrap().next().unwrap().unwrap().path()
}

async fn outcome(session: &mut ContainerSession) -> (String, String, Option<i32>) {
    let (mut stdout, mut stderr) = (Vec::new(), Vec::new());
    let all = async {
        loop {
            match session.next().await.unwrap().expect("its end is told") {
                SessionEvent::Stdout(bytes) => stdout.extend_from_slice(&bytes),
                SessionEvent::Stderr(bytes) => stderr.extend_from_slice(&bytes),
                SessionEvent::Ended(end) => return end.code(),
            }
        }
    };
    let code = tokio::time::timeout(support::STEP, all).await.unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (text(stdout), text(stderr), code)
}

/// Reads a session until it has said this.
async fn until_said(session: &mut ContainerSession, text: &str) -> String {
    let mut said = String::new();
    while !said.contains(text) {
        match tokio::time::timeout(support::STEP, session.next()).await {
            Ok(Ok(Some(SessionEvent::Stdout(bytes)))) => said.push_str(&String::from_utf8_lossy(&bytes)),
            other => panic!("{other:?} after {said:?}, expected {text:?}"),
        }
    }
    said
}

fn sh(text: &str) -> CommandInfo {
    CommandInfo {
        value: Some(text.into()),
        ..Default::default()
    }
}
