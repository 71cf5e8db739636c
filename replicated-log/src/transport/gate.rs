//! Checks each call that arrives: it must come from this replica's cluster, and be meant for this node.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

use seams::RecurringBy;
use tonic::metadata::MetadataMap;
use tonic::{Request, Status};

use super::Transport;
use super::callers::Callers;
use super::identity::{self, CLUSTER_ID, FROM_NODE};

/// The checks of one replica, and what they have turned away.
pub(crate) struct Gate {
    transport: Transport,
    callers: Callers,
    refused: AtomicU64,
    /// By reason. A cluster that a restore has replaced calls many times a second, for as long as it runs.
    logged: Mutex<RecurringBy<String>>,
}

impl Gate {
    pub(crate) fn new(transport: Transport) -> Gate {
        Gate {
            transport,
            callers: Callers::default(),
            refused: AtomicU64::new(0),
            logged: Mutex::default(),
        }
    }

    pub(crate) fn callers(&self) -> &Callers {
        &self.callers
    }

    /// How many calls were rejected.
    pub(crate) fn refused(&self) -> u64 {
        self.refused.load(Ordering::Relaxed)
    }

    /// Checks a member's call, and notes where the caller is.
    pub(crate) fn check<T>(&self, request: Request<T>) -> Result<T, Status> {
        self.check_metadata(request.metadata())?;
        Ok(request.into_inner())
    }

    fn check_metadata(&self, metadata: &MetadataMap) -> Result<(), Status> {
        let transport = &self.transport;
        let cluster = identity::check_cluster(metadata, transport.cluster_id());
        let is_same_cluster = cluster.is_ok();
        let checked = cluster.and_then(|()| identity::check_node(metadata, transport.node_id()));
        if let Err(status) = &checked {
            self.refuse(metadata, status.message());
        }
        if let Some((node_id, address)) = identity::caller(metadata) {
            if !is_same_cluster || transport.listed(node_id).is_none() {
                self.callers.record(address, identity::cluster_of(metadata).ok());
            } else {
                // Also if it has moved, and takes this replica for one that has moved as well.
                transport.told_address(node_id, address);
            }
        }
        checked?;
        transport.screen().incoming(metadata)
    }

    fn refuse(&self, metadata: &MetadataMap, reason: &str) {
        self.refused.fetch_add(1, Ordering::Relaxed);
        let mut logged = self.logged.lock().unwrap_or_else(PoisonError::into_inner);
        if logged.is_due_at_once(&reason.to_owned()) {
            let from = metadata
                .get(FROM_NODE)
                .and_then(|from| from.to_str().ok())
                .unwrap_or("?");
            tracing::info!(node_id = self.transport.node_id(), from, reason, "rejected a request");
        }
    }

    /// Checks an operator's call, which may leave the cluster out.
    pub(crate) fn check_admin<T>(&self, request: Request<T>) -> Result<T, Status> {
        if request.metadata().contains_key(CLUSTER_ID)
            && let Err(status) = identity::check_cluster(request.metadata(), self.transport.cluster_id())
        {
            self.refused.fetch_add(1, Ordering::Relaxed);
            return Err(status);
        }
        Ok(request.into_inner())
    }
}
