//! Encodes replies, and sends them while further requests are read. Many clients send a whole pipeline before they read.

use core::fmt::NumBuffer;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use resp_rs::resp3::{Frame, frame_to_bytes};
use tokio::{
    io::{AsyncWrite, AsyncWriteExt as _},
    sync::{OwnedSemaphorePermit, Semaphore, mpsc},
};

use crate::memory::{Account, Held};

/// The unsent replies of one connection. No more requests are read beyond this.
pub(crate) const MAX_UNSENT_BYTES: usize = 64 << 20;
/// What a queued chunk takes beside its bytes.
const CHUNK_OVERHEAD: usize = 256;

pub(crate) fn text(text: impl Into<Bytes>) -> Frame {
    Frame::BulkString(Some(text.into()))
}

pub(crate) fn number(number: u64) -> Frame {
    Frame::Integer(number.try_into().unwrap_or(i64::MAX))
}

pub(crate) fn status(status: &'static str) -> Frame {
    Frame::SimpleString(status.into())
}

pub(crate) fn list(items: impl IntoIterator<Item = Frame>) -> Frame {
    Frame::Array(Some(items.into_iter().collect()))
}

/// The replies so far, in the client's version of the protocol. The frames of RESP3 include those of RESP2.
#[derive(Default)]
pub(crate) struct Replies {
    buffer: BytesMut,
    pub is_resp3: bool,
}

impl Replies {
    pub(crate) fn len(&self) -> usize {
        self.buffer.len()
    }

    pub(crate) fn put(&mut self, frame: &Frame) {
        self.buffer.extend_from_slice(&frame_to_bytes(frame));
    }

    /// The message starts with its code, and may quote the client's text.
    pub(crate) fn error(&mut self, message: &str) {
        self.put(&Frame::Error(message.replace(['\r', '\n'], " ").into()));
    }

    /// Starts a list whose items follow one by one, because frames take several times the memory of their bytes.
    pub(crate) fn start_list(&mut self, length: usize) {
        self.header(b'*', length);
    }

    /// The same for a map of RESP3.
    pub(crate) fn start_map(&mut self, length: usize) {
        self.header(b'%', length);
    }

    /// Joins `parts` to one string. A frame for each id and value would take three allocations.
    pub(crate) fn text(&mut self, parts: &[impl AsRef<[u8]>]) {
        self.header(b'$', parts.iter().map(|part| part.as_ref().len()).sum());
        for part in parts {
            self.buffer.extend_from_slice(part.as_ref());
        }
        self.buffer.extend_from_slice(b"\r\n");
    }

    fn header(&mut self, kind: u8, length: usize) {
        self.buffer.extend_from_slice(&[kind]);
        self.buffer.extend_from_slice(length.format_into(&mut NumBuffer::new()).as_bytes());
        self.buffer.extend_from_slice(b"\r\n");
    }

    pub(crate) fn no_text(&self) -> Frame {
        if self.is_resp3 { Frame::Null } else { Frame::BulkString(None) }
    }

    pub(crate) fn no_list(&self) -> Frame {
        if self.is_resp3 { Frame::Null } else { Frame::Array(None) }
    }

    pub(crate) fn map(&self, pairs: impl IntoIterator<Item = (&'static str, Frame)>) -> Frame {
        let pairs = pairs.into_iter().map(|(name, value)| (text(name), value));
        if self.is_resp3 { Frame::Map(pairs.collect()) } else { list(pairs.flat_map(<[Frame; 2]>::from)) }
    }
}

struct Chunk {
    bytes: BytesMut,
    _room: Option<OwnedSemaphorePermit>,
    _held: Held,
}

/// The queue of a connection's unsent replies.
pub(crate) struct Output {
    chunks: mpsc::UnboundedSender<Chunk>,
    room: Arc<Semaphore>,
    account: Account,
}

impl Output {
    /// The future writes to `socket`. It ends when that fails, or when the output is dropped and all is sent.
    pub(crate) fn new(
        mut socket: impl AsyncWrite + Unpin,
        account: Account,
    ) -> (Self, impl Future<Output = std::io::Result<()>>) {
        let (chunks, mut queued) = mpsc::unbounded_channel::<Chunk>();
        let writing = async move {
            while let Some(chunk) = queued.recv().await {
                socket.write_all(&chunk.bytes).await?;
                socket.flush().await?;
                drop(chunk);
            }
            socket.shutdown().await
        };
        (Self { chunks, room: Arc::new(Semaphore::new(MAX_UNSENT_BYTES)), account }, writing)
    }

    /// Queues the replies, once there is room.
    pub(crate) async fn send(&self, replies: &mut Replies) {
        let bytes = std::mem::take(&mut replies.buffer);
        if bytes.is_empty() {
            return;
        }
        let _held = self.account.hold(bytes.capacity() + CHUNK_OVERHEAD);
        let size = (bytes.len() + CHUNK_OVERHEAD).min(MAX_UNSENT_BYTES) as u32;
        let _room = self.room.clone().acquire_many_owned(size).await.ok();
        let _ = self.chunks.send(Chunk { bytes, _room, _held });
    }
}
