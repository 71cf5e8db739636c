//! Restricts a port without authentication to root and this process's own user.
//!
//! The kernel says who owns a client's socket. It knows only the sockets of one network namespace, so clients on other hosts
//! and in pods are strangers.

mod socket_owner;

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use crate::RecurringBy;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};

pub use self::socket_owner::{SocketOwner, socket_cgroups, socket_owner};

/// Longest wait for a rejected client to close. Closing first would make the kernel discard the reason.
const LINGER: Duration = Duration::from_millis(500);
const REMEDY: &str = "Enable authentication, as `mesoraft init` does, or open it with --insecure.";

/// Returns the user of the client that is connected from the first address to the second.
pub type FindUser = Box<dyn Fn(SocketAddr, SocketAddr) -> io::Result<Option<u32>> + Send + Sync>;

/// A client that is neither root, nor this process's user, nor one of [`Gate::users`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stranger {
    /// `None` if its socket is not on this host, or is already closed.
    pub uid: Option<u32>,
}

impl Stranger {
    /// The text of the `403` that it gets.
    pub fn rejection(self) -> String {
        let client = match self.uid {
            Some(uid) => format!("the user {uid}"),
            None => "a client whose user is not known".to_owned(),
        };
        format!("This port has no authentication, so it serves only root and its own user, and not {client}. {REMEDY}")
    }
}

/// Decides on the clients of one port.
pub struct Gate {
    /// Finds the user of each client.
    pub find_user: FindUser,
    /// The ids of further users that are no strangers.
    pub users: Vec<u32>,
    /// What a `Host` header may have besides an IP address and `localhost`.
    pub host_names: Vec<String>,
    /// Whether strangers get a connection. The service then has to ask [`Gate::stranger`] about each request.
    pub passes_strangers: bool,
    /// The service authenticates most requests, and asks only about the others. `Host` is then not checked.
    pub is_partial: bool,
    /// An entry lasts as long as a connection holds it.
    strangers: Mutex<BTreeMap<SocketAddr, Weak<Stranger>>>,
    reported: Mutex<RecurringBy<Option<u32>>>,
}

impl Default for Gate {
    fn default() -> Gate {
        Gate {
            find_user: Box::new(|client, server| Ok(socket_owner(client, server)?.map(|it| it.uid))),
            users: Vec::new(),
            host_names: Vec::new(),
            passes_strangers: false,
            is_partial: false,
            strangers: Mutex::default(),
            reported: Mutex::default(),
        }
    }
}

impl std::fmt::Debug for Gate {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Gate").finish_non_exhaustive()
    }
}

impl Gate {
    /// Waits for the next client that is no stranger. The others get an HTTP response with the reason.
    ///
    /// Cancel safety: a dropped future loses no connection.
    pub async fn accept(&self, listener: &TcpListener) -> io::Result<(TcpStream, SocketAddr)> {
        loop {
            let (stream, peer) = listener.accept().await?;
            match self.examine(&stream) {
                None => return Ok((stream, peer)),
                Some(stranger) => self.reject(stream, peer, stranger),
            }
        }
    }

    /// Like [`Gate::accept`], but it honors `passes_strangers`. A stranger's connection must hold the third value.
    pub(crate) async fn pass(
        &self,
        listener: &TcpListener,
    ) -> io::Result<(TcpStream, SocketAddr, Option<Arc<Stranger>>)> {
        if !self.passes_strangers {
            return self.accept(listener).await.map(|(stream, peer)| (stream, peer, None));
        }
        let (stream, peer) = listener.accept().await?;
        let record = self.examine(&stream).map(|stranger| {
            let mut strangers = lock(&self.strangers);
            strangers.retain(|_, it| it.strong_count() > 0);
            // A connection that was reset can still have requests to serve when its address is used again.
            let record = strangers.get(&peer).and_then(Weak::upgrade);
            let record = record.unwrap_or_else(|| Arc::new(stranger));
            strangers.insert(peer, Arc::downgrade(&record));
            record
        });
        Ok((stream, peer, record))
    }

    /// Who is connected from `peer`, if that is a stranger.
    pub fn stranger(&self, peer: SocketAddr) -> Option<Stranger> {
        lock(&self.strangers).get(&peer)?.upgrade().as_deref().copied()
    }

    /// The text of the `403` for a request with this `Host` header, if it gets one. A web page whose name resolves to a
    /// loopback address makes the owner's browser send such requests.
    pub fn reject_host(&self, host: Option<&str>) -> Option<String> {
        let host = host.filter(|_| !self.is_partial)?.trim();
        let name = match host.strip_prefix('[') {
            Some(bracketed) => bracketed.split(']').next(),
            None => host.split(':').next(),
        };
        let name = name.unwrap_or_default().trim_end_matches('.').to_ascii_lowercase();
        let is_own = name.is_empty()
            || name.parse::<IpAddr>().is_ok()
            || name.rsplit('.').next() == Some("localhost")
            || self.host_names.iter().any(|it| it.eq_ignore_ascii_case(&name));
        (!is_own).then(|| {
            format!(
                "This port has no authentication, so the Host header must be an IP address, localhost or its --hostname. {REMEDY}"
            )
        })
    }

    fn examine(&self, stream: &TcpStream) -> Option<Stranger> {
        let find = || {
            let uid = (self.find_user)(stream.peer_addr()?, stream.local_addr()?)?;
            // After a reset, another process could have taken the client's address before the lookup.
            stream.peer_addr().map(|_| uid)
        };
        let uid = find().unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::NotConnected && lock(&self.reported).is_due_at_once(&None) {
                tracing::warn!(%error, "cannot find the user of a client, so it is rejected");
            }
            None
        });
        let is_owner =
            uid.is_some_and(|it| it == 0 || it == nix::unistd::geteuid().as_raw() || self.users.contains(&it));
        (!is_owner).then_some(Stranger { uid })
    }

    fn reject(&self, mut stream: TcpStream, peer: SocketAddr, stranger: Stranger) {
        // Port checks close their sockets at once, and are not worth a line.
        if stranger.uid.is_some() && lock(&self.reported).is_due_at_once(&stranger.uid) {
            tracing::warn!(%peer, uid = stranger.uid, "rejected another user at a port without authentication");
        }
        let text = stranger.rejection();
        let response = format!(
            "HTTP/1.1 403 Forbidden\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{text}",
            text.len()
        );
        crate::spawn(tokio::time::timeout(LINGER, async move {
            stream.write_all(response.as_bytes()).await?;
            stream.shutdown().await?;
            tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
        }));
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;

    use super::*;

    const OTHER_USER: Option<u32> = Some(u32::MAX - 2);

    #[test]
    fn only_names_that_no_web_page_can_have_are_served() {
        let mut gate = Gate::default();
        gate.host_names.push("m1".to_owned());
        for host in [
            "",
            "127.0.0.1:5050",
            "[::1]:80",
            "LocalHost.",
            "a.localhost:1",
            "M1:5050",
        ] {
            assert_eq!(gate.reject_host(Some(host)), None, "{host}");
        }
        for host in [
            "pages.example:5050",
            "localhost.example",
            "127.0.0.1.example",
            "m1.example",
        ] {
            assert!(gate.reject_host(Some(host)).is_some(), "{host}");
        }
    }

    #[tokio::test]
    async fn the_own_user_is_served_and_another_is_told_why_not() -> io::Result<()> {
        let (listener, mut gate) = (TcpListener::bind("127.0.0.1:0").await?, Gate::default());
        let own = TcpStream::connect(listener.local_addr()?).await?;
        assert_eq!(gate.accept(&listener).await?.1, own.local_addr()?);

        gate.find_user = Box::new(|_, _| Ok(OTHER_USER));
        let (mut other, mut response) = (TcpStream::connect(listener.local_addr()?).await?, String::new());
        tokio::select! {
            accepted = gate.accept(&listener) => panic!("{accepted:?}"),
            read = other.read_to_string(&mut response) => read?,
        };
        assert!(response.starts_with("HTTP/1.1 403") && response.contains("--insecure"));
        Ok(())
    }

    #[tokio::test]
    async fn a_stranger_that_is_passed_on_is_known_as_long_as_its_connection() -> io::Result<()> {
        let (listener, mut gate) = (TcpListener::bind("127.0.0.1:0").await?, Gate::default());
        (gate.find_user, gate.passes_strangers) = (Box::new(|_, _| Ok(OTHER_USER)), true);
        let _client = TcpStream::connect(listener.local_addr()?).await?;
        let (_stream, peer, record) = gate.pass(&listener).await?;
        assert_eq!(gate.stranger(peer).and_then(|it| it.uid), OTHER_USER);
        drop(record);
        assert_eq!(gate.stranger(peer), None);
        Ok(())
    }

    #[tokio::test]
    async fn a_closed_socket_does_not_pass_for_one_of_root() -> io::Result<()> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let client = TcpStream::connect(listener.local_addr()?).await?;
        let (from, to) = (client.local_addr()?, client.peer_addr()?);
        let (mut server, _) = listener.accept().await?;
        assert!(socket_owner(from, to)?.is_some());
        drop(client);
        server.read_to_end(&mut Vec::new()).await?;
        assert!(socket_owner(from, to)?.is_none_or(|it| it.uid != 0));
        // The kernel falls back to the socket that listens at the first address.
        assert_eq!(socket_owner(to, "127.0.0.1:1".parse().unwrap())?, None);
        Ok(())
    }
}
