//! How our agent claims its id from another address or machine.

/// The name of a `ReregisterSlaveMessage` from another machine. A master that would give the id to a clone drops it.
pub const MESSAGE: &str = "mesoraft.ReregisterFromOtherMachine";
/// The name of the response that asks for a retry. Its body is the reason, as text.
pub const DEFERRED: &str = "mesoraft.ReregistrationDeferred";
/// The end of the `ShutdownMessage` to a copy, which begins with `Agent ID `. Earlier masters send the same text.
pub const REFUSAL: &str = "two machines cannot share an agent's work directory, remove 'meta' from the copy";

/// What our agent appends to a `ReregisterSlaveMessage`. Apache's masters skip it.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Fields {
    /// Absent in the reports of Apache's agents.
    #[prost(bool, optional, tag = "1003")]
    pub is_same_machine: Option<bool>,
    /// The resource versions of the last agent process that registered from this work directory, and of all later ones.
    /// Empty if any is unknown.
    #[prost(bytes = "vec", repeated, tag = "1004")]
    pub versions: Vec<Vec<u8>>,
}

impl Fields {
    /// With both fields present.
    pub fn new(is_same_machine: bool, versions: Vec<Vec<u8>>) -> Self {
        Fields {
            is_same_machine: Some(is_same_machine),
            versions,
        }
    }
}
