//! Decoding of requests within the limits of `docs/reference/limits.md`.
//!
//! A body passes two checks. Before it is decoded, `memory` computes what its decoded form will take, which is
//! reserved in a [`Lease`]. Afterwards `fields` checks the length of every text and list. The second check reads the
//! decoded message, so it is the same for both encodings, and repeating or escaping a field does not evade it.
//!
//! Stored data and responses are never checked: they use [`wire`] and [`json`] directly.

mod fields;
mod memory;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

pub use self::fields::{BULK_ENTRIES_MAX, ENTRIES_MAX, ROLE_LEVELS_MAX};
use crate::json::{self, JsonMessage, Node};
use crate::wire;

/// Memory that the decoded form of any body may take.
const MEMORY_MIN: usize = 32 << 20;
/// Further memory per byte of the body. Real launches take up to half of this; a list of empty messages takes over 1,000.
const MEMORY_PER_BYTE: usize = 128;
/// Memory that the decoded form of no body may exceed.
const MEMORY_MAX: usize = 512 << 20;
/// Leases up to this size do not count against the budget, so that small calls are served while large ones use it up.
const UNCOUNTED_BYTES: usize = 256 << 10;

/// The reason why a body was not decoded.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum Rejection {
    /// A limit is exceeded; a retry cannot succeed.
    #[error("{subject} has {found} {unit}, the limit is {limit}")]
    Exceeded {
        /// The field with its path, or the part of the request.
        subject: String,
        /// Its size.
        found: usize,
        /// `bytes`, `entries` or `levels`.
        unit: &'static str,
        /// The largest size that is accepted.
        limit: usize,
    },
    /// Other requests have used up the [`Budget`].
    #[error("Decoded requests already take the {limit} bytes of memory that are set aside for them; retry later")]
    Busy {
        /// The size of the budget.
        limit: usize,
    },
    /// The body is no valid protobuf message.
    #[error(transparent)]
    Protobuf(#[from] wire::DecodeError),
    /// The body is no valid JSON message.
    #[error(transparent)]
    Json(#[from] json::DecodeError),
}

impl Rejection {
    /// The HTTP status of the response.
    pub fn status(&self) -> u16 {
        match self {
            Rejection::Exceeded { .. } => 413,
            Rejection::Busy { .. } => 503,
            Rejection::Protobuf(_) | Rejection::Json(_) => 400,
        }
    }
}

/// Checks a size that is not that of a field, with the same error message.
///
/// # Errors
/// `found` is greater than `limit`.
pub fn at_most(subject: &str, found: usize, unit: &'static str, limit: usize) -> Result<(), Rejection> {
    if found <= limit {
        return Ok(());
    }
    Err(Rejection::Exceeded {
        subject: subject.to_owned(),
        found,
        unit,
        limit,
    })
}

/// The memory that the decoded requests of one port share.
#[derive(Clone, Debug)]
pub struct Budget {
    reserved: Arc<AtomicUsize>,
    bytes_max: usize,
}

impl Budget {
    /// A budget of `bytes_max` bytes, but at least 32 MiB.
    pub fn new(bytes_max: usize) -> Budget {
        Budget {
            reserved: Arc::default(),
            bytes_max: bytes_max.max(MEMORY_MIN),
        }
    }

    /// An empty lease for decoding `body`.
    pub fn lease(&self, body: &[u8]) -> Lease {
        let mut lease = Lease::unshared(body);
        lease.bytes_max = lease.bytes_max.min(self.bytes_max);
        lease.budget = Some(self.clone());
        lease
    }
}

/// The memory of one decoded request. Keep it as long as the decoded form: dropping it returns the memory to the budget.
#[derive(Debug)]
pub struct Lease {
    budget: Option<Budget>,
    bytes_max: usize,
    bytes: usize,
    /// The part of `bytes` that the budget counts.
    reserved: usize,
}

impl Lease {
    /// A lease without a budget, for a receiver that decodes one body at a time.
    pub fn unshared(body: &[u8]) -> Lease {
        let proportional = body.len().saturating_mul(MEMORY_PER_BYTE).saturating_add(MEMORY_MIN);
        Lease {
            budget: None,
            bytes_max: proportional.min(MEMORY_MAX),
            bytes: 0,
            reserved: 0,
        }
    }

    /// Decodes a protobuf message; `label` is its name in error messages.
    ///
    /// # Errors
    /// The body is invalid or exceeds a limit.
    pub fn protobuf<T>(&mut self, body: &[u8], label: &str) -> Result<T, Rejection>
    where
        T: prost::Message + Default + JsonMessage,
    {
        let message: T = self.relayed(body, label)?;
        fields::check(&message)?;
        Ok(message)
    }

    /// Decodes a protobuf message whose content a master has accepted before, perhaps one without these limits. Only its
    /// memory is limited.
    ///
    /// # Errors
    /// The body is invalid or takes too much memory.
    pub fn relayed<T>(&mut self, body: &[u8], label: &str) -> Result<T, Rejection>
    where
        T: prost::Message + Default + JsonMessage,
    {
        self.grow(size_of::<T>() + memory::of_protobuf(T::default().table(), body, 1)?)?;
        Ok(wire::decode(body, label)?)
    }

    /// Decodes a JSON message; `label` is its name in error messages.
    ///
    /// # Errors
    /// The body is invalid or exceeds a limit.
    pub fn json<T: JsonMessage + Default>(&mut self, body: &[u8], label: &str) -> Result<T, Rejection> {
        let tree_bytes = memory::of_tree(body);
        self.grow(tree_bytes)?;
        let node = json::parse(body).map_err(json::DecodeError::Syntax)?;
        self.grow(memory::of_json(T::default().table(), &node))?;
        let message: T = json::from_node(&node).map_err(|reason| json::DecodeError::Convert {
            message: label.to_owned(),
            reason,
        })?;
        drop(node);
        self.shrink(tree_bytes);
        fields::check(&message)?;
        Ok(message)
    }

    /// Checks a JSON message, or a list of at most `entries_max` of them, for a caller that decodes it afterwards and has
    /// its own error messages: an invalid text passes.
    ///
    /// # Errors
    /// The text exceeds a limit.
    pub fn check_json<T: JsonMessage + Default>(&mut self, text: &[u8], entries_max: usize) -> Result<(), Rejection> {
        self.grow(memory::of_tree(text))?;
        let Ok(node) = json::parse(text) else { return Ok(()) };
        let items = match &node {
            Node::List(items) => items.as_slice(),
            single => std::slice::from_ref(single),
        };
        at_most("The list", items.len(), "entries", entries_max)?;
        let table = T::default().table();
        self.grow(items.iter().map(|item| table.size + memory::of_json(table, item)).sum())?;
        let mut messages = items.iter().map_while(|item| json::from_node::<T>(item).ok());
        messages.try_for_each(|message| fields::check(&message))
    }

    fn grow(&mut self, more: usize) -> Result<(), Rejection> {
        let bytes = self.bytes.saturating_add(more);
        at_most("The decoded request", bytes, "bytes", self.bytes_max)?;
        if let Some(budget) = self.budget.as_ref().filter(|_| bytes > UNCOUNTED_BYTES) {
            let (more, limit) = (bytes - self.reserved, budget.bytes_max);
            let add = |reserved: usize| reserved.checked_add(more).filter(|sum| *sum <= limit);
            let added = budget.reserved.try_update(Ordering::Relaxed, Ordering::Relaxed, add);
            added.map_err(|_| Rejection::Busy { limit })?;
            self.reserved = bytes;
        }
        self.bytes = bytes;
        Ok(())
    }

    fn shrink(&mut self, less: usize) {
        self.bytes -= less;
        if let Some(budget) = self.budget.as_ref().filter(|_| self.reserved > self.bytes) {
            budget.reserved.fetch_sub(self.reserved - self.bytes, Ordering::Relaxed);
            self.reserved = self.bytes;
        }
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.shrink(self.bytes);
    }
}
