//! The fields in use of containerd's API (`github.com/containerd/containerd/api`), of the image service of
//! `k8s.io/cri-api`, and of ttrpc. A message of which only field 1 matters is a plain `String` or `u32`.

use std::collections::BTreeMap;

use prost::Message;

use crate::spec::container::Auth;

#[derive(Clone, Message)]
pub(crate) struct Any {
    #[prost(string, tag = "1")]
    pub(crate) type_url: String,
    #[prost(bytes, tag = "2")]
    pub(crate) value: Vec<u8>,
}

#[derive(Clone, Message)]
pub(crate) struct Mount {
    #[prost(string, tag = "1")]
    pub(crate) kind: String,
    #[prost(string, tag = "2")]
    pub(crate) source: String,
    #[prost(string, tag = "3")]
    pub(crate) target: String,
    #[prost(string, repeated, tag = "4")]
    pub(crate) options: Vec<String>,
}

#[derive(Clone, Message)]
pub(crate) struct Mounts {
    #[prost(message, repeated, tag = "1")]
    pub(crate) mounts: Vec<Mount>,
}

#[derive(Clone, Message)]
pub(crate) struct Snapshot {
    #[prost(string, tag = "1")]
    pub(crate) snapshotter: String,
    #[prost(string, tag = "2")]
    pub(crate) key: String,
    #[prost(string, tag = "3")]
    pub(crate) parent: String,
}

#[derive(Clone, Message)]
pub(crate) struct Runtime {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
}

#[derive(Clone, Message)]
pub(crate) struct Container {
    #[prost(string, tag = "1")]
    pub(crate) id: String,
    #[prost(btree_map = "string, string", tag = "2")]
    pub(crate) labels: BTreeMap<String, String>,
    #[prost(string, tag = "3")]
    pub(crate) image: String,
    #[prost(message, required, tag = "4")]
    pub(crate) runtime: Runtime,
    #[prost(message, required, tag = "5")]
    pub(crate) spec: Any,
    #[prost(string, tag = "6")]
    pub(crate) snapshotter: String,
    #[prost(string, tag = "7")]
    pub(crate) snapshot_key: String,
}

#[derive(Clone, Message)]
pub(crate) struct OneContainer {
    #[prost(message, required, tag = "1")]
    pub(crate) container: Container,
}

#[derive(Clone, Message)]
pub(crate) struct CreateTask {
    #[prost(string, tag = "1")]
    pub(crate) container_id: String,
    #[prost(message, repeated, tag = "3")]
    pub(crate) rootfs: Vec<Mount>,
    #[prost(string, tag = "4")]
    pub(crate) stdin: String,
    #[prost(string, tag = "5")]
    pub(crate) stdout: String,
    #[prost(string, tag = "6")]
    pub(crate) stderr: String,
    #[prost(bool, tag = "7")]
    pub(crate) terminal: bool,
}

#[derive(Clone, Message)]
pub(crate) struct CreatedTask {
    #[prost(uint32, tag = "2")]
    pub(crate) pid: u32,
}

#[derive(Clone, Message)]
pub(crate) struct ProcessId {
    #[prost(string, tag = "1")]
    pub(crate) container_id: String,
    #[prost(string, tag = "2")]
    pub(crate) exec_id: String,
}

#[derive(Clone, Message)]
pub(crate) struct Kill {
    #[prost(string, tag = "1")]
    pub(crate) container_id: String,
    #[prost(uint32, tag = "3")]
    pub(crate) signal: u32,
    #[prost(bool, tag = "4")]
    pub(crate) all: bool,
}

#[derive(Clone, Message)]
pub(crate) struct Exec {
    #[prost(string, tag = "1")]
    pub(crate) container_id: String,
    #[prost(string, tag = "2")]
    pub(crate) stdin: String,
    #[prost(string, tag = "3")]
    pub(crate) stdout: String,
    #[prost(string, tag = "4")]
    pub(crate) stderr: String,
    #[prost(bool, tag = "5")]
    pub(crate) terminal: bool,
    #[prost(message, required, tag = "6")]
    pub(crate) spec: Any,
    #[prost(string, tag = "7")]
    pub(crate) exec_id: String,
}

#[derive(Clone, Message)]
pub(crate) struct ResizePty {
    #[prost(string, tag = "1")]
    pub(crate) container_id: String,
    #[prost(string, tag = "2")]
    pub(crate) exec_id: String,
    #[prost(uint32, tag = "3")]
    pub(crate) width: u32,
    #[prost(uint32, tag = "4")]
    pub(crate) height: u32,
}

#[derive(Clone, Message)]
pub(crate) struct CloseIo {
    #[prost(string, tag = "1")]
    pub(crate) container_id: String,
    #[prost(string, tag = "2")]
    pub(crate) exec_id: String,
    #[prost(bool, tag = "3")]
    pub(crate) stdin: bool,
}

#[derive(Clone, Message)]
pub(crate) struct Containers {
    #[prost(message, repeated, tag = "1")]
    pub(crate) containers: Vec<Container>,
}

#[derive(Clone, Message)]
pub(crate) struct ImageName {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
}

#[derive(Clone, Message)]
pub(crate) struct ImageRequest {
    #[prost(message, required, tag = "1")]
    pub(crate) image: ImageName,
    #[prost(bool, tag = "2")]
    pub(crate) verbose: bool,
}

#[derive(Clone, Message)]
pub(crate) struct PullImage {
    #[prost(message, required, tag = "1")]
    pub(crate) image: ImageName,
    #[prost(message, optional, tag = "2")]
    pub(crate) auth: Option<Auth>,
}

#[derive(Clone, Message)]
pub(crate) struct Image {
    #[prost(string, tag = "1")]
    pub(crate) id: String,
    #[prost(string, repeated, tag = "2")]
    pub(crate) repo_tags: Vec<String>,
    #[prost(string, repeated, tag = "3")]
    pub(crate) repo_digests: Vec<String>,
}

#[derive(Clone, Message)]
pub(crate) struct ImageStatus {
    #[prost(message, optional, tag = "1")]
    pub(crate) image: Option<Image>,
    #[prost(btree_map = "string, string", tag = "2")]
    pub(crate) info: BTreeMap<String, String>,
}

#[derive(Clone, Message)]
pub(crate) struct FileSystemId {
    #[prost(string, tag = "1")]
    pub(crate) mountpoint: String,
}

#[derive(Clone, Message)]
pub(crate) struct FileSystem {
    #[prost(message, required, tag = "2")]
    pub(crate) id: FileSystemId,
}

#[derive(Clone, Message)]
pub(crate) struct FileSystems {
    #[prost(message, repeated, tag = "1")]
    pub(crate) images: Vec<FileSystem>,
}

#[derive(Clone, Message)]
pub(crate) struct ShimRequest {
    #[prost(string, tag = "1")]
    pub(crate) service: String,
    #[prost(string, tag = "2")]
    pub(crate) method: String,
    #[prost(message, required, tag = "3")]
    pub(crate) payload: ProcessId,
}

#[derive(Clone, Message)]
pub(crate) struct ShimStatus {
    #[prost(int32, tag = "1")]
    pub(crate) code: i32,
    #[prost(string, tag = "2")]
    pub(crate) message: String,
}

#[derive(Clone, Message)]
pub(crate) struct ShimResponse {
    #[prost(message, required, tag = "1")]
    pub(crate) status: ShimStatus,
    #[prost(bytes, tag = "2")]
    pub(crate) payload: Vec<u8>,
}

impl Any {
    /// A type of the OCI runtime specification, which containerd takes as JSON.
    pub(crate) fn oci(name: &str, value: &serde_json::Value) -> Any {
        Any {
            type_url: format!("types.containerd.io/opencontainers/runtime-spec/1/{name}"),
            value: value.to_string().into_bytes(),
        }
    }
}
