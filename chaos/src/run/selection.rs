//! The faults that a run draws from.

use super::config::{Config, UsageError};
use super::faults::{self, Surroundings};
use super::network::NetworkKind;
use crate::fault::FaultKind;

/// The faults that a run draws from, and why it does not draw from others.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Selection {
    /// What is drawn.
    pub kinds: Vec<FaultKind>,
    /// What would be drawn if it worked here, each with the reason.
    pub left_out: Vec<(FaultKind, &'static str)>,
}

pub(super) fn look(network: NetworkKind) -> Result<Surroundings, UsageError> {
    Surroundings::look(network).map_err(|reason| UsageError(format!("--network={}: {reason}", network.name())))
}

impl Selection {
    /// All faults, for a cluster without spares on this machine.
    ///
    /// # Errors
    /// Why there can be no such network here.
    pub fn available(network: NetworkKind) -> Result<Selection, UsageError> {
        Selection::among(FaultKind::ALL.iter().copied(), network, 0)
    }

    /// The faults of a run.
    ///
    /// # Errors
    /// A fault was asked for by name that does not work here, or the network does not.
    pub fn of(config: &Config) -> Result<Selection, UsageError> {
        let named = config.faults.clone();
        if config.cluster.is_some() {
            let problem = match (&config.hook, named.is_empty()) {
                (Some(_), true) => "--hook needs --faults to list the faults that it supports",
                (None, false) => "--faults: injecting faults into an existing cluster needs --hook",
                _ => {
                    return Ok(Selection {
                        kinds: named,
                        left_out: Vec::new(),
                    });
                }
            };
            return Err(UsageError(problem.to_owned()));
        }
        let is_default = |kind: &FaultKind| named.is_empty() && kind.is_basic();
        let is_wanted = |kind: &FaultKind| config.all_faults || named.contains(kind) || is_default(kind);
        let wanted = FaultKind::ALL
            .iter()
            .copied()
            .filter(|kind| config.partial.is_none() && is_wanted(kind));
        let selection = Selection::among(wanted, config.network, config.spares)?;
        match selection.left_out.iter().find(|(kind, _)| named.contains(kind)) {
            Some((kind, reason)) => Err(UsageError(format!("--faults={kind}: not available: {reason}"))),
            None => Ok(selection),
        }
    }

    fn among(
        kinds: impl Iterator<Item = FaultKind>,
        network: NetworkKind,
        spares: usize,
    ) -> Result<Selection, UsageError> {
        let (around, mut selection) = (look(network)?, Selection::default());
        for kind in kinds {
            match faults::obstacle(kind, &around, spares) {
                Some(reason) => selection.left_out.push((kind, reason)),
                None => selection.kinds.push(kind),
            }
        }
        Ok(selection)
    }
}
