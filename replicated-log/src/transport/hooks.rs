//! How a subject adds to messages that are not its own, without the sender knowing the subject.

use std::sync::Arc;

use tonic::Status;
use tonic::metadata::MetadataMap;

use super::proto::{ProbeReply, ProbeRequest};
use crate::NodeId;

/// Sees every signed call between members, and may reject it.
pub(crate) trait Screen: Send + Sync {
    /// Before anything else is done for a call of this replica.
    fn may_call(&self) -> Result<(), Status>;

    /// Adds what [`Screen::incoming`] at the callee needs.
    fn outgoing(&self, to: NodeId, metadata: &mut MetadataMap) -> Result<(), Status>;

    /// After the call was found to be meant for this replica.
    fn incoming(&self, metadata: &MetadataMap) -> Result<(), Status>;
}

/// Fills one subject's fields in each reply of one stream of probes.
pub(crate) type Teller = Box<dyn FnMut(&ProbeRequest, &mut ProbeReply) + Send>;

/// Shares a subject's state with the other members, in the replies to their probes. Each subject touches only its own fields.
pub(crate) trait Gossip: Send + Sync {
    /// A member has opened a stream of probes.
    fn teller(self: Arc<Self>) -> Teller;

    /// Takes this subject's fields out of a member's reply.
    fn hear(&self, member: NodeId, reply: &mut ProbeReply);

    /// A probe has failed, so the member may have restarted.
    fn disconnected(&self, _member: NodeId) {}

    /// The member is no longer probed.
    fn removed(&self, _member: NodeId) {}
}

impl ProbeRequest {
    /// Only a padded probe, about one a second, gets a [summary](ProbeReply::summary).
    pub(crate) fn wants_summary(&self) -> bool {
        !self.padding.is_empty()
    }
}
