//! Released functions that take only one type of buffer.

use std::io;
use std::task::{Context, Poll};

use bytes::BytesMut;
use seams::BoxStream;

/// Sends `output`, and frees it once it is empty.
pub fn poll_send(stream: &mut BoxStream, output: &mut BytesMut, context: &mut Context<'_>) -> Poll<io::Result<()>> {
    crate::socket::poll_send_buf(stream, output, context)
}

/// Sends the last responses, and waits for the client to close.
pub async fn close(stream: &mut BoxStream, output: BytesMut) -> io::Result<()> {
    crate::socket::close_after(stream, output).await
}
