//! Bounds the memory of replies that wait for their readers. A large piece stays in memory while a shared budget lasts, and
//! otherwise waits in a temporary file.

use std::{
    fs::File,
    io::{self, Seek as _, Write as _},
    sync::Arc,
};

use axum::{
    body::{Body, HttpBody as _},
    response::Response,
};
use bytes::Bytes;
use futures_util::{
    StreamExt as _, TryStreamExt as _,
    stream::{self, BoxStream},
};
use http::header::CONTENT_LENGTH;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::io::ReaderStream;

use super::error::Error;

/// A piece up to this size needs no budget. The budgets count in this unit.
const UNIT_BYTES: usize = 64 << 10;
const MEMORY_BYTES: usize = 64 << 20;
const DISK_BYTES: usize = 4 << 30;

type Pieces = BoxStream<'static, io::Result<Bytes>>;

#[derive(Clone)]
pub(super) struct Outgoing {
    memory: Arc<Semaphore>,
    disk: Arc<Semaphore>,
}

/// Gives its part of the budget back when the last of its bytes is sent.
struct Counted {
    bytes: Bytes,
    _permit: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// The rest of a file, as the body of a reply.
pub(super) fn pieces_of(file: File) -> Pieces {
    ReaderStream::with_capacity(tokio::fs::File::from(file), UNIT_BYTES).boxed()
}

impl Outgoing {
    pub(super) fn new() -> Self {
        Self::with_budgets(MEMORY_BYTES, DISK_BYTES)
    }

    fn with_budgets(memory: usize, disk: usize) -> Self {
        let [memory, disk] = [memory, disk].map(|bytes| Arc::new(Semaphore::new(bytes / UNIT_BYTES)));
        Self { memory, disk }
    }

    /// A stream that finds no room ends with an error, which its reader sees as a broken connection.
    pub(super) async fn bound(&self, response: Response) -> Result<Response, Error> {
        let (mut head, body) = response.into_parts();
        let pieces = match body.size_hint().exact() {
            Some(length) if length <= UNIT_BYTES as u64 => return Ok(Response::from_parts(head, body)),
            Some(length) => {
                head.headers.insert(CONTENT_LENGTH, length.into());
                let bytes = axum::body::to_bytes(body, usize::MAX).await.map_err(Error::unavailable)?;
                self.clone().hold(bytes).await.map_err(Error::unavailable)?
            }
            None => {
                let this = self.clone();
                let pieces = body.into_data_stream().map_err(io::Error::other);
                pieces.and_then(move |bytes| this.clone().hold(bytes)).try_flatten().boxed()
            }
        };
        Ok(Response::from_parts(head, Body::from_stream(pieces)))
    }

    async fn hold(self, mut bytes: Bytes) -> io::Result<Pieces> {
        let units = u32::try_from(bytes.len().div_ceil(UNIT_BYTES)).unwrap_or(u32::MAX);
        if units > 1 {
            match self.memory.clone().try_acquire_many_owned(units) {
                Ok(permit) => bytes = Bytes::from_owner(Counted { bytes, _permit: permit }),
                Err(_) => return self.store(bytes, units).await,
            }
        }
        Ok(stream::iter([Ok(bytes)]).boxed())
    }

    async fn store(self, bytes: Bytes, units: u32) -> io::Result<Pieces> {
        let permit = self.disk.try_acquire_many_owned(units);
        let permit = permit.map_err(|_| io::Error::other("too many replies wait for slow readers"))?;
        let write = move || {
            let mut file = tempfile::tempfile()?;
            file.write_all(&bytes)?;
            file.rewind().map(|()| file)
        };
        let file = tokio::task::spawn_blocking(write).await??;
        Ok(pieces_of(file).inspect(move |_| _ = permit.num_permits()).boxed())
    }
}

#[cfg(test)]
mod tests {
    use axum::response::IntoResponse as _;

    use super::*;

    #[tokio::test]
    async fn replies_wait_in_memory_and_then_on_disk_until_both_are_full() {
        let outgoing = Outgoing::with_budgets(3 * UNIT_BYTES, 3 * UNIT_BYTES);
        let content = Vec::from_iter((0..2 * UNIT_BYTES + 1).map(|at| (at % 251) as u8));
        let reply = || outgoing.bound(content.clone().into_response());
        let waiting = [reply().await.unwrap(), reply().await.unwrap()];
        assert!(reply().await.is_err());

        let pieces = stream::iter([io::Result::Ok(content.clone())]);
        let cut = outgoing.bound(Body::from_stream(pieces).into_response()).await.unwrap();
        assert!(axum::body::to_bytes(cut.into_body(), usize::MAX).await.is_err());

        for response in waiting {
            assert_eq!(response.headers()[CONTENT_LENGTH], content.len().to_string());
            assert_eq!(axum::body::to_bytes(response.into_body(), usize::MAX).await.unwrap(), content);
        }
        assert_eq!([&outgoing.memory, &outgoing.disk].map(|budget| budget.available_permits()), [3, 3]);
    }
}
