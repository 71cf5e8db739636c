//! For agents, which a new leader calls. They need no long poll, and ask only the caller.

use std::net::SocketAddrV4;
use std::time::Duration;

use seams::Peek;

use super::{ASK_TIMEOUT, LeaderChanges, LeaderFinder};

impl LeaderFinder {
    /// With a pause, the other masters are asked this rarely who leads, and respond at once. `None` returns to long polls.
    pub fn poll_every(&self, pause: Option<Duration>) {
        self.poll_pause.send_replace(pause);
    }

    /// Anybody can claim to be a caller, so only a known master has an endpoint.
    fn endpoint_at(&self, address: SocketAddrV4) -> Option<String> {
        let is_member = (self.masters.cluster.membership.peek().voters()).any(|it| it.address == address);
        is_member.then(|| self.book().endpoint_of(&address.to_string()))
    }
}

impl LeaderChanges {
    /// Asks only the master with this address in its pid. If it leads, and not in an earlier term, it is the present leader from
    /// now on, and the result is its `host:port`.
    ///
    /// Cancel safety: may be dropped at any time.
    pub async fn follow_if_leading(&mut self, master: SocketAddrV4) -> Option<String> {
        let endpoint = self.finder.endpoint_at(master)?;
        let named = self.finder.question(&endpoint, None, ASK_TIMEOUT).await.ok()?;
        let is_leading = self.finder.book().leads_to(&endpoint, &named.address) && !self.is_stale(&named);
        is_leading.then(|| {
            *self.finder.found() = Some(named.clone());
            self.settle(named)
        })
    }
}
