//! How a stream ends when the master interrupts it and the client has to come back.
//!
//! No ending suits every client. Singularity (mesos-rxjava, protobuf) takes the final chunk for the end of its work and
//! resubscribes only after a broken connection, which is what Apache Mesos leaves behind. mesos-framework (npm, JSON)
//! notices only the final chunk. So the encoding decides.

use libprocess::HttpResponse;

use crate::leadership::frameworks::stream::MediaType;

/// Whether an interrupted stream of this content type is closed without its final chunk. That includes snapshots and
/// files, which must not look complete.
pub(crate) fn is_aborted(content_type: &str) -> bool {
    content_type != MediaType::Json.as_str() && content_type != "text/event-stream"
}

/// [`is_aborted`] for a response, which may be the leader's on its way through a follower.
pub(crate) fn is_response_aborted(response: &HttpResponse) -> bool {
    let mut headers = response.headers.iter();
    let content_type = headers.find(|(name, _)| name.eq_ignore_ascii_case("content-type"));
    content_type.is_none_or(|(_, content_type)| is_aborted(content_type))
}
