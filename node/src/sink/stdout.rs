//! `--sink -`: each page record, followed by its items, on standard output.

use std::io::Write as _;

use anyhow::Context as _;

use super::{
    batch::{Batch, Rejection},
    destination::Destination,
    offset::Offset,
};

pub(super) struct Stdout;

#[tonic::async_trait]
impl Destination for Stdout {
    async fn write(&mut self, batch: &Batch, _: &mut Offset) -> anyhow::Result<Vec<Rejection>> {
        let mut lines = Vec::new();
        for record in &batch.records {
            if let Some(page) = &record.page {
                lines.extend_from_slice(page);
                lines.push(b'\n');
            }
            lines.extend_from_slice(&record.items);
        }
        // On another thread, so that a crawl with a stalled reader can still be stopped.
        let write = move || std::io::stdout().write_all(&lines).and_then(|()| std::io::stdout().flush());
        let written = tokio::task::spawn_blocking(write).await?;
        written.context("cannot write to standard output; run the same command to resume")?;
        Ok(Vec::new())
    }
}
