//! A network that waits for ports. The kernel closes the sockets of a killed process only when it has freed all its memory, which
//! takes a second for each GB or so, and whoever starts it again is quicker than that.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use seams::{BoxStream, Gate, GatedNetwork, Listener, Network, Seams};
use tokio::time::{Instant, sleep};

use crate::process;

/// How long a port may stay with a process that lives: one that is being stopped needs a moment.
const PATIENCE: Duration = Duration::from_secs(5);
/// How long it may stay with one that is dead and not yet cleared away.
const PATIENCE_WITH_THE_DEAD: Duration = Duration::from_secs(60);
/// Between two tries.
const PAUSE: Duration = Duration::from_millis(100);

/// Letters of a command line that are shown.
const COMMAND_LENGTH: usize = 80;

/// The seams of a master or an agent.
pub(crate) fn seams(network: GatedNetwork) -> Seams {
    Seams::real().with_network(Arc::new(PatientNetwork(network)))
}

/// Waits for a port that is in use, and says for whom it waits.
#[derive(Debug)]
struct PatientNetwork(GatedNetwork);

impl Network for PatientNetwork {
    fn listen(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let began = Instant::now();
            let mut is_said = false;
            loop {
                let error = match self.0.listen(address).await {
                    Err(error) if error.kind() == ErrorKind::AddrInUse => error,
                    done => return done,
                };
                let holder = process::listener_of(address.port());
                let is_dead = holder.as_ref().is_some_and(|(_, command)| command.is_empty());
                let holder = match holder {
                    Some((pid, _)) if is_dead => format!("process {pid}, which is exiting"),
                    Some((pid, command)) => format!("process {pid} ({})", shortened(&command)),
                    None => "a process that is not visible to this user".to_owned(),
                };
                if began.elapsed() >= if is_dead { PATIENCE_WITH_THE_DEAD } else { PATIENCE } {
                    return Err(io::Error::new(
                        error.kind(),
                        format!("port {} is held by {holder}", address.port()),
                    ));
                }
                if !is_said {
                    tracing::warn!(%address, holder, "the port is in use: waiting for it");
                    is_said = true;
                }
                sleep(PAUSE).await;
            }
        })
    }

    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxStream>> {
        self.0.connect(address)
    }

    fn endpoints<'a>(&'a self, address: &'a str) -> BoxFuture<'a, Vec<String>> {
        self.0.endpoints(address)
    }

    fn gate(&self, port: u16) -> Option<Arc<Gate>> {
        self.0.gate(port)
    }
}

/// The beginning of a command line, on one line.
fn shortened(command: &str) -> String {
    let words: Vec<&str> = command.split_whitespace().collect();
    words.join(" ").chars().take(COMMAND_LENGTH).collect()
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_port_that_becomes_free_is_waited_for() {
        let holder = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = holder.local_addr().unwrap();
        let network = seams(GatedNetwork::default()).network;
        let mut listening = std::pin::pin!(network.listen(address));
        assert!(futures_util::poll!(&mut listening).is_pending(), "the port is in use");
        drop(holder);
        assert_eq!(listening.await.unwrap().local_addr().unwrap(), address);
    }

    #[tokio::test(start_paused = true)]
    async fn a_port_that_stays_in_use_is_an_error_with_its_holder() {
        let holder = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = holder.local_addr().unwrap();
        let error = seams(GatedNetwork::default())
            .network
            .listen(address)
            .await
            .unwrap_err()
            .to_string();
        let expected = format!("port {} is held by process {} (", address.port(), std::process::id());
        assert!(error.starts_with(&expected), "{error}");
    }
}
