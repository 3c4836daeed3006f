//! Reads the packets that a server sends in ClickHouse's native protocol. No size that the server states is trusted.

use anyhow::{Context as _, bail, ensure};
use bytes::{Buf as _, Bytes};
use klickhouse::Value;
use tokio::io::{AsyncRead, AsyncReadExt as _};

use super::{frame, request::REVISION};

/// The revision that added the patch version, the last part of a greeting. Older servers are not supported.
const MIN_REVISION: u64 = 54_401;
const WITH_WRITE_PROGRESS: u64 = 54_420;
const MAX_TEXT_BYTES: u64 = 16 << 20;
/// The memory for the replies to one statement. The keys of the largest batch need less than half of it.
const MAX_RESULT_BYTES: usize = 512 << 20;

const HELLO: u64 = 0;
const DATA: u64 = 1;
const EXCEPTION: u64 = 2;
const PROGRESS: u64 = 3;
const END_OF_STREAM: u64 = 5;
const PROFILE_INFO: u64 = 6;
const LOG: u64 = 10;
const TABLE_COLUMNS: u64 = 11;

pub(super) type Rows = Vec<Vec<Value>>;

/// An error that the server reported.
#[derive(Debug, thiserror::Error)]
#[error("{} (code {code})", message.trim_start_matches("DB::Exception: ").trim_end())]
pub(super) struct Exception {
    pub code: i32,
    message: String,
}

/// The socket failed, as opposed to the server sending something wrong.
#[derive(Debug, thiserror::Error)]
#[error("the connection was lost")]
pub(super) struct Lost(#[source] pub std::io::Error);

pub(super) struct Replies<R> {
    socket: R,
    /// The protocol revision of this connection.
    pub revision: u64,
    /// While a compressed block is read, the rest of its current frame.
    frame: Option<Bytes>,
    /// The memory that the replies to this statement may still take.
    room: usize,
}

impl<R: AsyncRead + Unpin> Replies<R> {
    pub(super) fn new(socket: R) -> Self {
        Self { socket, revision: REVISION, frame: None, room: MAX_RESULT_BYTES }
    }

    /// Reads the answer to a login. Returns whether the server speaks this protocol.
    pub(super) async fn hello(&mut self) -> anyhow::Result<bool> {
        match self.array::<1>().await?[0].into() {
            HELLO => {}
            EXCEPTION => return Err(self.exception().await?.into()),
            _ => return Ok(false),
        }
        self.text().await?;
        let (major, minor) = (self.number().await?, self.number().await?);
        self.revision = self.number().await?.min(REVISION);
        ensure!(self.revision >= MIN_REVISION, "ClickHouse {major}.{minor} is too old; use 18.16 or later");
        // The time zone, the display name and the patch version.
        self.text().await?;
        self.text().await?;
        self.number().await.map(|_| true)
    }

    /// The rows of the next block, or `None` at the end of the statement. Fails with the server's [`Exception`].
    pub(super) async fn block(&mut self) -> anyhow::Result<Option<Rows>> {
        loop {
            match self.number().await? {
                DATA => {
                    self.text().await?;
                    self.frame = Some(Bytes::new());
                    let rows = self.rows().await;
                    self.frame = None;
                    return rows.map(Some);
                }
                END_OF_STREAM => {
                    self.room = MAX_RESULT_BYTES;
                    return Ok(None);
                }
                EXCEPTION => return Err(self.exception().await?.into()),
                PROGRESS => self.skip(if self.revision >= WITH_WRITE_PROGRESS { 5 } else { 3 }).await?,
                PROFILE_INFO => self.skip(6).await?,
                LOG => {
                    self.text().await?;
                    self.rows().await?;
                }
                TABLE_COLUMNS => {
                    self.text().await?;
                    self.text().await?;
                }
                other => bail!("the server sent a packet of the unexpected type {other}"),
            }
        }
    }

    /// Leaves the stack trace and nested exceptions unread.
    async fn exception(&mut self) -> anyhow::Result<Exception> {
        let code = i32::from_le_bytes(self.array().await?);
        self.text().await?;
        Ok(Exception { code, message: String::from_utf8_lossy(&self.text().await?).into_owned() })
    }

    async fn rows(&mut self) -> anyhow::Result<Rows> {
        // Numbered fields about aggregation come first.
        loop {
            match self.number().await? {
                0 => break,
                1 => _ = self.array::<1>().await?,
                2 => _ = self.array::<4>().await?,
                other => bail!("the server sent a block with the unknown field {other}"),
            }
        }
        let (columns, count) = (self.number().await?, usize::try_from(self.number().await?)?);
        self.reserve(count.saturating_mul(size_of::<Vec<Value>>()))?;
        let mut rows = vec![Vec::new(); count];
        for _ in 0..columns {
            self.text().await?;
            let kind = self.text().await?;
            for row in &mut rows {
                self.reserve(size_of::<Value>())?;
                row.reserve_exact(1);
                row.push(self.value(&kind).await?);
            }
        }
        Ok(rows)
    }

    /// Knows the types in the results of the sink's statements and in the server's log.
    async fn value(&mut self, kind: &[u8]) -> anyhow::Result<Value> {
        Ok(match kind {
            b"String" => Value::String(self.text().await?),
            b"Int8" => Value::Int8(i8::from_le_bytes(self.array().await?)),
            b"UInt8" => Value::UInt8(u8::from_le_bytes(self.array().await?)),
            b"UInt32" | b"DateTime" => Value::UInt32(u32::from_le_bytes(self.array().await?)),
            b"Int64" => Value::Int64(i64::from_le_bytes(self.array().await?)),
            b"UInt64" => Value::UInt64(u64::from_le_bytes(self.array().await?)),
            _ => bail!("the server sent a column of the unexpected type {}", String::from_utf8_lossy(kind)),
        })
    }

    fn reserve(&mut self, bytes: usize) -> anyhow::Result<()> {
        self.room = self.room.checked_sub(bytes).context("the server sent too large a result")?;
        Ok(())
    }

    async fn text(&mut self) -> anyhow::Result<Vec<u8>> {
        let length = self.number().await?;
        ensure!(length <= MAX_TEXT_BYTES, "the server sent a string of {length} bytes");
        self.reserve(length as usize)?;
        let mut text = vec![0; length as usize];
        self.fill(&mut text).await.map(|()| text)
    }

    async fn skip(&mut self, numbers: usize) -> anyhow::Result<()> {
        for _ in 0..numbers {
            self.number().await?;
        }
        Ok(())
    }

    /// An unsigned LEB128 number.
    async fn number(&mut self) -> anyhow::Result<u64> {
        let mut number = 0;
        for shift in (0..u64::BITS).step_by(7) {
            let [byte] = self.array().await?;
            number |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(number);
            }
        }
        bail!("the server sent a number of more than 64 bits")
    }

    async fn array<const N: usize>(&mut self) -> anyhow::Result<[u8; N]> {
        let mut bytes = [0; N];
        self.fill(&mut bytes).await.map(|()| bytes)
    }

    async fn fill(&mut self, mut buffer: &mut [u8]) -> anyhow::Result<()> {
        let Some(rest) = &mut self.frame else {
            return Ok(self.socket.read_exact(buffer).await.map(drop).map_err(Lost)?);
        };
        while !buffer.is_empty() {
            if rest.is_empty() {
                let mut whole = vec![0; frame::HEADER];
                self.socket.read_exact(&mut whole).await.map_err(Lost)?;
                whole.resize(frame::length(&whole)?, 0);
                self.socket.read_exact(&mut whole[frame::HEADER..]).await.map_err(Lost)?;
                *rest = frame::decompress(&whole)?.into();
            }
            let length = buffer.len().min(rest.len());
            rest.copy_to_slice(&mut buffer[..length]);
            buffer = &mut buffer[length..];
        }
        Ok(())
    }
}
