//! The client's side of CRAM-MD5, for hollow agents and v0 drivers. Like those of Apache Mesos, they send no token.
//!
//! It keeps no state: a client authenticates before each attempt to register, and a master ignores the steps of a session
//! that a later one has replaced.

use credentials::{Credential, cram_md5};
use libprocess::{Links, Message, Upid};
use prost::{Message as _, Name};
use proto::internal::{AuthenticateMessage, AuthenticationStartMessage, AuthenticationStepMessage};

/// The state of an exchange after a message of the master.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exchange {
    Pending,
    Completed,
    Failed,
}

/// Asks `master` to authenticate `actor`, which gets the replies.
pub(crate) fn begin(links: &Links, actor: &str, master: &Upid) {
    let pid = Upid::new(actor, links.self_address()).to_string();
    send(links, actor, master, &AuthenticateMessage { pid });
}

/// Responds to a step of `master`. Returns `None` for any other message.
pub(crate) fn respond(links: &Links, credential: &Credential, master: &Upid, message: &Message) -> Option<Exchange> {
    let session = message.from.as_ref().filter(|from| from.address == master.address)?;
    match message.name.strip_prefix("mesos.internal.Authentication")? {
        "MechanismsMessage" => {
            let mechanism = cram_md5::MECHANISM.to_owned();
            send(
                links,
                &message.to,
                session,
                &AuthenticationStartMessage { mechanism, data: None },
            );
        }
        "StepMessage" => {
            let challenge = AuthenticationStepMessage::decode(message.body.clone()).ok()?;
            let data = cram_md5::answer(credential, &challenge.data).into();
            send(links, &message.to, session, &AuthenticationStepMessage { data });
        }
        "CompletedMessage" => return Some(Exchange::Completed),
        "FailedMessage" => return Some(Exchange::Failed),
        _ => return None,
    }
    Some(Exchange::Pending)
}

fn send<M: Name>(links: &Links, actor: &str, to: &Upid, message: &M) {
    links.send(actor, to, &M::full_name(), message.encode_to_vec().into());
}
