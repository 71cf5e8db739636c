//! The names of a leadership, and who knows which.
//!
//! Agents and v0 drivers drop every message whose sender is not the pid that they follow. Whoever finds the leader through the
//! detection port follows `master(TERM)`: no other leadership has that name, so that what a former one sent and what arrives late,
//! after a partition or from the kernel of a dead process, is dropped too. Whoever was started with the address of a master
//! follows `master`, as Apache Mesos calls every one; he is answered under that name, and cannot tell leaderships apart.

use std::collections::HashSet;
use std::net::SocketAddrV4;

use libprocess::{Message, Upid};

/// What everybody may call a master.
const PLAIN: &str = "master";

/// Answers whoever asked, under the name under which he asked: an agent may be asked as `master` before this leadership knows how it
/// calls it, so that the answer says nothing about whom the agent follows.
const PONG: &str = "mesos.internal.PongSlaveMessage";

/// Callers that are remembered; beyond it, those without a link are forgotten. More than a cluster has agents.
const CALLERS_MAX: usize = 200_000;

/// `master(TERM)`, the actor of one leadership.
fn of_term(term: u64) -> String {
    format!("{PLAIN}({term})")
}

/// The pid that no other leadership has, for the master at `address`.
pub(crate) fn pid_of_term(term: u64, address: SocketAddrV4) -> String {
    Upid::new(of_term(term), address).to_string()
}

/// Whether `actor` is `master`, or the name of any leadership.
pub(crate) fn is_master(actor: &str) -> bool {
    actor == PLAIN || term_of(actor).is_some()
}

fn term_of(actor: &str) -> Option<u64> {
    let term = actor.strip_prefix(PLAIN)?.strip_prefix('(')?.strip_suffix(')')?;
    term.parse().ok()
}

/// The path of a request as it is without the term: `/master(7)/api/v1` is `/master/api/v1`. The C++ library for the v1 scheduler API
/// makes its address of the pid that it detects.
pub(crate) fn without_term(path: &str) -> Option<String> {
    let (actor, rest) = path.strip_prefix('/')?.split_once('/')?;
    let actor = libprocess::percent::decoded(actor).ok()?;
    term_of(&actor).map(|_| format!("/{PLAIN}/{rest}"))
}

/// Under which name each caller knows this leadership.
#[derive(Debug)]
pub(crate) struct Names {
    own: String,
    /// Callers that use it; everybody else is answered by the plain name.
    callers: HashSet<Upid>,
}

impl Names {
    pub(crate) fn new(term: u64) -> Self {
        Names {
            own: of_term(term),
            callers: HashSet::new(),
        }
    }

    /// Takes note of how the sender calls this leadership. False if he means another one: he will soon hear of this one.
    pub(crate) fn hear(&mut self, message: &Message, is_linked: impl Fn(SocketAddrV4) -> bool) -> bool {
        let Some(from) = &message.from else { return true };
        if message.to == self.own {
            if !self.callers.contains(from) {
                if self.callers.len() >= CALLERS_MAX {
                    self.callers.retain(|caller| is_linked(caller.address));
                }
                self.callers.insert(from.clone());
            }
            return true;
        }
        if message.to == PLAIN && message.name != PONG {
            self.callers.remove(from);
        }
        term_of(&message.to).is_none()
    }

    /// Whether `actor` is the name of another leadership.
    pub(super) fn is_of_other(&self, actor: &str) -> bool {
        actor != self.own && term_of(actor).is_some()
    }

    /// How `caller` knows this leadership: the sender of whatever it is to heed.
    pub(crate) fn known_to(&self, caller: &Upid) -> &str {
        if self.callers.contains(caller) {
            &self.own
        } else {
            PLAIN
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn message(from: &Upid, to: &str) -> Message {
        named("mesos.internal.ReregisterSlaveMessage", from, to)
    }

    fn named(name: &str, from: &Upid, to: &str) -> Message {
        Message {
            from: Some(from.clone()),
            to: to.to_owned(),
            name: name.to_owned(),
            body: Bytes::new(),
            peer: from.address.into(),
        }
    }

    #[test]
    fn everybody_is_answered_under_the_name_he_used_last() {
        let mut names = Names::new(7);
        let agent = Upid::parse("slave(1)@10.0.0.7:5051").unwrap();
        let other = Upid::parse("slave(2)@10.0.0.7:5051").unwrap();
        assert_eq!(names.known_to(&agent), "master");
        assert!(names.hear(&message(&agent, "master(7)"), |_| true));
        assert_eq!(
            (names.known_to(&agent), names.known_to(&other)),
            ("master(7)", "master")
        );
        assert!(names.hear(&message(&agent, "crammd5_authenticator(1)"), |_| true));
        assert_eq!(names.known_to(&agent), "master(7)");
        assert!(names.hear(&message(&agent, "master"), |_| true));
        assert_eq!(names.known_to(&agent), "master");
    }

    #[test]
    fn a_late_answer_to_a_ping_does_not_say_whom_an_agent_follows() {
        let mut names = Names::new(7);
        let agent = Upid::parse("slave(1)@10.0.0.7:5051").unwrap();
        // Asked as `master`, it has come back to `master(7)` before its answer arrives.
        assert!(names.hear(&message(&agent, "master(7)"), |_| true));
        assert!(names.hear(&named(PONG, &agent, "master"), |_| true));
        assert_eq!(names.known_to(&agent), "master(7)");
    }

    #[test]
    fn what_is_meant_for_another_leadership_is_not_heard() {
        let mut names = Names::new(7);
        let agent = Upid::parse("slave(1)@10.0.0.7:5051").unwrap();
        assert!(!names.hear(&message(&agent, "master(6)"), |_| true));
        assert_eq!(names.known_to(&agent), "master");
    }

    #[test]
    fn strangers_do_not_fill_the_memory() {
        let mut names = Names::new(7);
        let caller = |number: usize| Upid::parse(&format!("slave({number})@10.0.0.7:5051")).unwrap();
        for number in 0..=CALLERS_MAX {
            names.hear(&message(&caller(number), "master(7)"), |_| false);
        }
        assert_eq!(names.callers.len(), 1);
        assert_eq!(names.known_to(&caller(CALLERS_MAX)), "master(7)");
    }

    #[test]
    fn requests_to_a_leadership_are_requests_to_the_master() {
        let plain = |path| without_term(path);
        assert_eq!(
            plain("/master(7)/api/v1/scheduler").as_deref(),
            Some("/master/api/v1/scheduler")
        );
        assert_eq!(plain("/master%287%29/state").as_deref(), Some("/master/state"));
        for other in [
            "/master/state",
            "/state",
            "/master()/state",
            "/master(x)/state",
            "/registrar(1)/registry",
            "/",
        ] {
            assert_eq!(plain(other), None, "{other}");
        }
    }
}
