//! Spawning without a copy of tokio's task machinery for each future.

use futures_util::future::BoxFuture;
use tokio::task::JoinHandle;

/// Like [`tokio::spawn`], which is compiled up to four times for each type of future. This costs one more allocation.
#[track_caller]
pub fn spawn<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    let boxed: BoxFuture<'static, T> = Box::pin(future);
    tokio::spawn(boxed)
}
