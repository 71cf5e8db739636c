//! Authentication in one message, for an agent that returns to a new leader.
//!
//! The steps of CRAM-MD5 show that the agent knows its secret, and that it receives what is sent to its address. A *ticket* is
//! that challenge in advance: the former leader has sent it to the address, and the next one can compute it too. The agent never
//! sends the ticket itself, and its answer is valid only for one master and one token.

use std::net::SocketAddrV4;

use libprocess::Token;
use prost::Message as _;
use prost::bytes::Bytes;

use crate::{Credential, cram_md5};

/// The name of a [`Return`].
pub const MESSAGE: &str = "mesoraft.ReregisterWithTicket";
/// The name of the empty response that requests the full exchange.
pub const REJECTED: &str = "mesoraft.TicketRejected";

/// Follows the fields of `SlaveRegisteredMessage` and `SlaveReregisteredMessage`. Other agents skip it.
#[derive(prost::Message)]
struct Attachment {
    #[prost(string, tag = "1000")]
    ticket: String,
}

/// Adds a ticket to the encoded response to a registration.
pub fn attach(ticket: Token, response: &mut Vec<u8>) {
    let ticket = ticket.expose();
    response.extend(Attachment { ticket }.encode_to_vec());
}

/// The inverse of [`attach`].
pub fn attached(response: &[u8]) -> Option<Token> {
    Token::parse(&Attachment::decode(response).ok()?.ticket)
}

/// What an agent answers when it returns to `master` with `token`. Must never be sent or logged.
pub fn challenge(ticket: Token, master: SocketAddrV4, token: Token) -> String {
    format!("<{}.{}@{master}>", ticket.expose(), token.expose())
}

/// A reregistration with its authentication.
#[derive(Clone, PartialEq, prost::Message)]
#[non_exhaustive]
pub struct Return {
    /// To the [`challenge`].
    #[prost(bytes = "vec", tag = "1")]
    pub answer: Vec<u8>,
    /// The name of the reregistration.
    #[prost(string, tag = "2")]
    pub name: String,
    /// Its body.
    #[prost(bytes = "bytes", tag = "3")]
    pub body: Bytes,
    /// The agent does not authenticate its executors.
    #[prost(bool, tag = "4")]
    pub has_open_executor_api: bool,
}

impl Return {
    /// Of an agent that authenticates its executors.
    pub fn new(credential: &Credential, challenge: &str, name: &str, body: Bytes) -> Return {
        Return {
            answer: cram_md5::answer(credential, challenge.as_bytes()),
            name: name.to_owned(),
            body,
            has_open_executor_api: false,
        }
    }
}
