//! Serves the cache to the agents' fetchers: `GET` or `HEAD` of `/SHA256/ANY-NAME`.
//!
//! Fetchers have no credentials. The files are public or encrypted, and the executors verify their hashes.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use tokio::fs::File;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::cache::Cache;

/// Each takes two file descriptors. Further clients wait in the listen backlog.
const CONNECTIONS_MAX: usize = 256;
const HEAD_BYTES_MAX: u64 = 8192;
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
const CHUNK_BYTES: usize = 256 << 10;
const CHUNK_TIMEOUT: Duration = Duration::from_secs(60);
const ACCEPT_BACKOFF: Duration = Duration::from_secs(1);

pub(super) async fn serve(cache: Arc<Cache>, listener: TcpListener) {
    let mut connections = JoinSet::new();
    let mut failures = seams::RecurringBy::default();
    loop {
        tokio::select! {
            accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => match accepted {
                Ok((stream, _)) => drop(connections.spawn(respond(cache.clone(), stream))),
                Err(error) => {
                    if failures.is_due_at_once(&error.raw_os_error()) {
                        tracing::warn!("cannot accept a connection on --programs_port: {error}");
                    }
                    sleep(ACCEPT_BACKOFF).await;
                }
            },
            Some(ended) = connections.join_next() => if let Ok(Err(error)) = ended {
                tracing::debug!("a fetcher's download failed: {error}");
            },
        }
    }
}

async fn request_line(stream: &mut TcpStream) -> io::Result<String> {
    let mut head = BufReader::new(stream.take(HEAD_BYTES_MAX)).lines();
    let line = head.next_line().await?.unwrap_or_default();
    while !head.next_line().await?.ok_or(ErrorKind::UnexpectedEof)?.is_empty() {}
    Ok(line)
}

async fn respond(cache: Arc<Cache>, mut stream: TcpStream) -> io::Result<()> {
    let head = |status, length| format!("HTTP/1.1 {status}\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n");
    let line = timeout(HEAD_TIMEOUT, request_line(&mut stream)).await??;
    let [method @ ("GET" | "HEAD"), path, _] = line.split(' ').collect::<Vec<_>>()[..] else {
        return stream.write_all(head("400 Bad Request", 0).as_bytes()).await;
    };
    let hash = path.split('/').nth(1).unwrap_or_default();
    let opened = async { File::open(cache.path(hash)?).await };
    let mut file = match opened.await {
        Ok(file) => file,
        Err(error) if error.kind() == ErrorKind::NotFound => {
            return stream.write_all(head("404 Not Found", 0).as_bytes()).await;
        }
        Err(error) => {
            tracing::warn!("cannot open the cached file {hash}: {error}");
            return stream.write_all(head("500 Internal Server Error", 0).as_bytes()).await;
        }
    };
    stream
        .write_all(head("200 OK", file.metadata().await?.len()).as_bytes())
        .await?;
    let mut chunk = Vec::with_capacity(CHUNK_BYTES);
    while method == "GET" && file.read_buf(&mut chunk).await? > 0 {
        timeout(CHUNK_TIMEOUT, stream.write_all(&chunk)).await??;
        chunk.clear();
    }
    Ok(())
}
