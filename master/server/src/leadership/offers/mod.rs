//! Offers: allocation runs, ACCEPT and DECLINE, inverse offers, and the quotas and weights that shape them.

pub(crate) mod accept;
pub(crate) mod allocation;
mod explanations;
pub(crate) mod history;
pub(crate) mod inverse;
mod policy;
pub(crate) mod reoffers;
pub(crate) mod settings;
pub(crate) mod starvation;
pub(crate) mod state;
