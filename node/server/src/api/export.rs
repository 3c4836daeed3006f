//! Streams a node's output files of a job.

use std::path::PathBuf;

use dolomedes_netproto::wire::v1;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::jobs::files::{Deliverable, deliverables, read_chunks};

/// Number of chunks buffered for sending.
pub(super) const CHUNKS_AHEAD: usize = 4;

pub(super) type Chunks = ReceiverStream<Result<v1::ExportChunk, Status>>;

/// The output files in these job directories.
pub(super) async fn stream(dirs: Vec<PathBuf>) -> Result<Chunks, Status> {
    let list = move || dirs.iter().map(|dir| deliverables(dir)).collect::<anyhow::Result<Vec<_>>>();
    let files = tokio::task::spawn_blocking(list)
        .await
        .map_err(|error| Status::internal(error.to_string()))?
        .map_err(|error| Status::internal(format!("{error:#}")))?;
    let mut files: Vec<Deliverable> = files.into_iter().flatten().collect();
    let mut downloads = std::collections::HashSet::new();
    files.retain(|it| {
        !it.name.starts_with(dolomedes_sink::record::FILES_DIR) || downloads.insert(it.name.clone())
    });
    let (sender, receiver) = mpsc::channel(CHUNKS_AHEAD);
    // The task ends after the last file, or when the client disconnects.
    tokio::task::spawn_blocking(move || {
        if let Err(error) = read_chunks(&files, |chunk| sender.blocking_send(Ok(chunk)).is_ok()) {
            let _ = sender.blocking_send(Err(Status::data_loss(format!("{error:#}"))));
        }
    });
    Ok(ReceiverStream::new(receiver))
}
