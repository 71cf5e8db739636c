//! The parts of a call, and their frames: the length of the rest, the id of the call, a kind, and the content.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures_util::{Stream, stream};
use http_body::{Body as _, Frame};
use tokio::sync::mpsc;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{HeaderMap, HeaderName, HeaderValue};

/// Far more than a simulated run sends on one stream.
const PARTS_QUEUED: usize = 1 << 20;

pub(super) enum Part {
    /// With the path of a request.
    Head(Box<(String, HeaderMap)>),
    Data(Bytes),
    /// Of a request.
    End,
    /// Of the whole call: the end of the response with its trailers, or a cancellation.
    Close(Option<Box<HeaderMap>>),
    Ping,
    Pong,
}

fn put_text(text: &[u8], out: &mut BytesMut) {
    out.put_u32(text.len() as u32);
    out.put_slice(text);
}

fn take_text(bytes: &mut Bytes) -> Option<Bytes> {
    let length = bytes.try_get_u32().ok()? as usize;
    (length <= bytes.len()).then(|| bytes.split_to(length))
}

fn put_headers(headers: &HeaderMap, out: &mut BytesMut) {
    for (name, value) in headers {
        put_text(name.as_ref(), out);
        put_text(value.as_ref(), out);
    }
}

fn take_headers(mut bytes: Bytes) -> Option<HeaderMap> {
    let mut headers = HeaderMap::new();
    while let Some(name) = take_text(&mut bytes) {
        let value = HeaderValue::from_maybe_shared(take_text(&mut bytes)?).ok()?;
        headers.append(HeaderName::from_bytes(&name).ok()?, value);
    }
    Some(headers)
}

impl Part {
    pub(super) fn encode(&self, id: u32, out: &mut BytesMut) {
        let start = out.len();
        out.put_u32(0);
        out.put_u32(id);
        match self {
            Part::Head(head) => {
                out.put_u8(b'H');
                put_text(head.0.as_bytes(), out);
                put_headers(&head.1, out);
            }
            Part::Data(bytes) => {
                out.put_u8(b'D');
                out.put_slice(bytes);
            }
            Part::End => out.put_u8(b'E'),
            Part::Close(trailers) => {
                out.put_u8(b'C');
                trailers.iter().for_each(|it| put_headers(it, out));
            }
            Part::Ping => out.put_u8(b'?'),
            Part::Pong => out.put_u8(b'!'),
        }
        let length = out.len() - start - size_of::<u32>();
        (&mut out[start..]).put_u32(length as u32);
    }

    /// Takes the next frame, if it is complete.
    pub(super) fn split_frame(input: &mut BytesMut) -> Option<Bytes> {
        let (length, rest) = input.split_first_chunk()?;
        let frame = Bytes::copy_from_slice(rest.get(..u32::from_be_bytes(*length) as usize)?);
        input.advance(size_of::<u32>() + frame.len());
        Some(frame)
    }

    pub(super) fn decode(mut frame: Bytes) -> Option<(u32, Part)> {
        let id = frame.try_get_u32().ok()?;
        let part = match frame.try_get_u8().ok()? {
            b'H' => Part::Head(Box::new((
                String::from_utf8(take_text(&mut frame)?.into()).ok()?,
                take_headers(frame)?,
            ))),
            b'D' => Part::Data(frame),
            b'E' => Part::End,
            b'C' if frame.is_empty() => Part::Close(None),
            b'C' => Part::Close(Some(take_headers(frame)?.into())),
            b'?' => Part::Ping,
            b'!' => Part::Pong,
            _ => return None,
        };
        Some((id, part))
    }
}

/// The parts of a request or a response. `last` makes its end from the trailers.
pub(super) fn parts(
    path: &str,
    headers: HeaderMap,
    body: Body,
    last: fn(Option<Box<HeaderMap>>) -> Part,
) -> impl Stream<Item = Part> + use<> {
    let (mut head, mut rest) = (Some(Part::Head(Box::new((path.to_owned(), headers)))), Some(body));
    stream::poll_fn(move |context| {
        let Some(body) = rest.as_mut().filter(|_| head.is_none()) else {
            return Poll::Ready(head.take());
        };
        let end = match ready!(Pin::new(body).poll_frame(context)).map(|frame| frame.map(Frame::into_data)) {
            Some(Ok(Ok(bytes))) => return Poll::Ready(Some(Part::Data(bytes))),
            Some(Ok(Err(frame))) => last(frame.into_trailers().ok().map(Box::new)),
            Some(Err(_)) => Part::Close(None),
            None => last(None),
        };
        rest = None;
        Poll::Ready(Some(end))
    })
}

pub(super) type Inbox = mpsc::Sender<Result<Part, Status>>;

/// What the peer sends in one call.
pub(super) struct Incoming {
    parts: mpsc::Receiver<Result<Part, Status>>,
    has_ended: bool,
}

impl Incoming {
    pub(super) fn new() -> (Inbox, Incoming) {
        let (inbox, parts) = mpsc::channel(PARTS_QUEUED);
        (
            inbox,
            Incoming {
                parts,
                has_ended: false,
            },
        )
    }

    pub(super) async fn head(&mut self) -> Result<HeaderMap, Status> {
        match self.parts.recv().await.transpose()? {
            Some(Part::Head(head)) => Ok(head.1),
            _ => Err(Status::cancelled("the call has no response")),
        }
    }
}

impl http_body::Body for Incoming {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.has_ended {
            return Poll::Ready(None);
        }
        let part = ready!(self.parts.poll_recv(context));
        self.has_ended = !matches!(part, Some(Ok(Part::Data(_))));
        Poll::Ready(match part.transpose()? {
            Some(Part::Data(bytes)) => Some(Ok(Frame::data(bytes))),
            Some(Part::Close(trailers)) => trailers.map(|it| Ok(Frame::trailers(*it))),
            Some(Part::End) => None,
            _ => Some(Err(Status::cancelled("the call has ended"))),
        })
    }
}
