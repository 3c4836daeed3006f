//! The publication of a job, compressed, in the checkpoint `job/NAME/published`. A large one goes on in further checkpoints, which
//! are written first and never change. So the swap of the first is the only commit, and it fences a publisher that is behind.

use std::io::{BufReader, BufWriter, Read as _};

use anyhow::{Context as _, bail};
use bytes::Bytes;
use dolomedes_results::{publication::Publication, timeline::Timeline};
use flate2::{Compression, read::ZlibDecoder, write::ZlibEncoder};
use prost::Message as _;

use crate::frontier::Frontier;

const CHUNK_BYTES: usize = 512 << 10;
/// Bounds what a spoilt checkpoint can make a reader do. It is enough for the largest census.
const MAX_CHUNKS: u32 = 2_048;
const MAX_BYTES: u64 = 4 << 30;
const MAX_TIMELINE_BYTES: u64 = 4 << 20;
/// A further checkpoint is missing if the publication was replaced during the read.
const READS: usize = 3;

#[derive(Clone, PartialEq, prost::Message)]
struct Head {
    #[prost(bytes = "bytes", tag = "1")]
    first: Bytes,
    /// Part of the names of the further checkpoints.
    #[prost(fixed64, tag = "2")]
    id: u64,
    #[prost(uint32, tag = "3")]
    further: u32,
}

impl Head {
    fn further_names(&self, job: &str) -> Vec<String> {
        (0..self.further.min(MAX_CHUNKS))
            .map(|number| format!("{}-{:x}-{number}", name(job), self.id))
            .collect()
    }
}

fn name(job: &str) -> String {
    format!("job/{job}/published")
}

/// The checkpoints are there, but hold no publication.
#[derive(Debug, thiserror::Error)]
#[error("the checkpoint `{0}` is damaged; `job refresh` replaces it, and publishes every site as it is then")]
pub(crate) struct Damaged(String);

/// Reads the publication of a job, if it has one. `get` gives the value of a checkpoint, which is empty if there is none.
pub async fn read<F: Future<Output = anyhow::Result<Bytes>>>(
    job: &str,
    get: impl Fn(String) -> F,
) -> anyhow::Result<Option<Publication>> {
    'reading: for _ in 0..READS {
        let stored = get(name(job)).await?;
        if stored.is_empty() {
            return Ok(None);
        }
        let head = Head::decode(stored).context(Damaged(name(job)))?;
        let mut bytes = head.first.to_vec();
        for name in head.further_names(job) {
            let chunk = get(name).await?;
            if chunk.is_empty() {
                continue 'reading;
            }
            bytes.extend(chunk);
        }

        let decode =
            move || Publication::read_from(BufReader::new(ZlibDecoder::new(&bytes[..]).take(MAX_BYTES)));
        return tokio::task::spawn_blocking(decode).await?.map(Some).context(Damaged(name(job)));
    }
    bail!(Damaged(name(job)))
}

/// Reads only the timeline, which fits into the first checkpoint.
pub async fn read_timeline<F: Future<Output = anyhow::Result<Bytes>>>(
    job: &str,
    get: impl Fn(String) -> F,
) -> anyhow::Result<Timeline> {
    let stored = get(name(job)).await?;
    if stored.is_empty() {
        return Ok(Timeline::default());
    }
    let head = Head::decode(stored).context(Damaged(name(job)))?;
    let input = ZlibDecoder::new(&head.first[..]).take(MAX_TIMELINE_BYTES);
    Publication::read_timeline(BufReader::new(input)).context(Damaged(name(job)))
}

/// The right to replace the publication of a job, unless somebody else does so first.
pub struct Turn {
    frontier: Frontier,
    job: String,
    version: u64,
    last: Head,
}

impl Turn {
    /// Call it before [`Self::read`].
    pub async fn take(frontier: &Frontier, job: &str) -> anyhow::Result<Self> {
        let (version, stored) = frontier.versioned_checkpoint(&name(job)).await?;
        let last = Head::decode(stored).unwrap_or_default();
        Ok(Self { frontier: frontier.clone(), job: job.to_owned(), version, last })
    }

    /// The publication that it would replace.
    pub async fn read(&self) -> anyhow::Result<Option<Publication>> {
        read(&self.job, |name| async move { Ok(self.frontier.checkpoint(&name).await?.unwrap_or_default()) })
            .await
    }

    /// Returns whether it was still this one's turn.
    pub async fn replace(self, publication: &Publication) -> anyhow::Result<bool> {
        let mut encoder = BufWriter::new(ZlibEncoder::new(Vec::new(), Compression::fast()));
        publication.write_to(&mut encoder)?;
        let encoder = encoder.into_inner().map_err(std::io::IntoInnerError::into_error)?;
        let mut rest = Bytes::from(encoder.finish()?);
        let first = rest.split_to(CHUNK_BYTES.min(rest.len()));
        let head = Head { first, id: fastrand::u64(..), further: rest.len().div_ceil(CHUNK_BYTES) as u32 };

        let Self { frontier, job, .. } = &self;
        for (name, chunk) in head.further_names(job).iter().zip(rest.chunks(CHUNK_BYTES)) {
            frontier.swap_checkpoint(name, 0, Some(rest.slice_ref(chunk))).await?;
        }
        let value = Bytes::from(head.encode_to_vec());
        // A swap that is repeated after a lost reply finds its own value.
        let is_written =
            frontier.swap_checkpoint(&name(job), self.version, Some(value.clone())).await?.is_none()
                || frontier.checkpoint(&name(job)).await? == Some(value);

        for name in if is_written { &self.last } else { &head }.further_names(job) {
            let (version, _) = frontier.versioned_checkpoint(&name).await?;
            frontier.swap_checkpoint(&name, version, None).await?;
        }
        Ok(is_written)
    }
}
