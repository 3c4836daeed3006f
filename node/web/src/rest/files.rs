//! Copies a job's lines from the nodes to a temporary file, for the routes that need all of them at once.

use std::fs::File;

use dolomedes_netproto::wire::v1::{ReadResultsRequest, ResultKind, gone_items_client::GoneItemsClient};
use dolomedes_results::{ItemLog, Lines};
use tokio::io::{AsyncWriteExt as _, BufWriter};

use super::{Call, ask, error::Error};

/// The states of so many pages take about 200 MiB.
const MAX_PAGES: u64 = 900_000;

impl Call {
    /// Hold a turn of `downloads` while it is in use.
    pub(super) async fn item_log(&self, name: &str) -> Result<ItemLog, Error> {
        // It is read first, so that the file has every line that it publishes.
        let publication = self.publication(name).await?;
        let file = gather(self, name, ResultKind::Items).await?;
        let lines = Lines::of([(name.to_owned(), file)]).map_err(Error::unavailable)?;
        Ok(ItemLog { publication, ..lines.into() })
    }

    /// The records of a job whose pages can be compared in memory. Hold a turn of `downloads` while they are in use.
    pub(super) async fn records(&self, name: &str) -> Result<Lines, Error> {
        if self.job(name).await?.counts.unwrap_or_default().urls > MAX_PAGES {
            let text =
                format!("the job has over {MAX_PAGES} URLs; read the stream, or use `dolomedes job export`");
            return Err(Error::conflict(text));
        }
        let file = gather(self, name, ResultKind::Pages).await?;
        Lines::of([(name.to_owned(), file)]).map_err(Error::unavailable)
    }
}

/// Runs work that reads such a file.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> anyhow::Result<T> + Send + 'static,
) -> Result<T, Error> {
    Ok(tokio::task::spawn_blocking(work).await.map_err(Error::unavailable)??)
}

/// All lines of the job's pages.jsonl, or of its items.jsonl and gone.jsonl.
async fn gather(call: &Call, name: &str, kind: ResultKind) -> Result<File, Error> {
    let mut file = BufWriter::with_capacity(
        1 << 20,
        tokio::fs::File::from(tempfile::tempfile().map_err(Error::unavailable)?),
    );
    // Deletions come first. Retention may remove an item and its deletion between the two reads, which must not bring it back.
    for is_gone in [true, false].into_iter().skip(usize::from(kind == ResultKind::Pages)) {
        let mut cursor = String::new();
        loop {
            let reply = if is_gone {
                let request = ReadResultsRequest { name: name.to_owned(), cursor: cursor.clone(), kind: 0 };
                ask!(call, GoneItemsClient.read_gone(request)).await?
            } else {
                call.results(name, kind, &cursor).await?
            };
            if reply.missing_records > 0 {
                return Err(Error::conflict(
                    "some records were on nodes that have been removed; `dolomedes job items` says what is left",
                ));
            }
            if !reply.problems.is_empty() {
                return Err(Error::unavailable(reply.problems.join("; ")));
            }
            for line in reply.lines {
                file.write_all(&line.json).await.map_err(Error::unavailable)?;
                file.write_all(b"\n").await.map_err(Error::unavailable)?;
                cursor = line.cursor;
            }
            if !reply.has_more {
                break;
            }
        }
    }
    file.flush().await.map_err(Error::unavailable)?;
    Ok(file.into_inner().into_std().await)
}
