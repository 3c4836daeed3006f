//! `--sink -`: each page record, followed by its items, on standard output.

use std::{io::Write as _, sync::Arc, time::Duration};

use anyhow::Context as _;
use async_trait::async_trait;

use super::Kind;
use crate::sink::pipeline::{
    batch::{Batch, Rejection, Stream},
    destination::{Destination, Input, Location, Target},
    offset::Offset,
};

pub(super) const KIND: Kind = Kind {
    names: &["-", "stdout"],
    form: "-",
    directory: None,
    batch_bytes: 1 << 20,
    interval: Duration::ZERO,
    parse: |_, _, _| Ok(Arc::new(Stdout)),
};

#[derive(Debug)]
struct Stdout;

impl Target for Stdout {
    fn name(&self) -> String {
        "stdout".to_owned()
    }

    fn location(&self) -> Location {
        Location::Stdout
    }

    fn input(&self) -> Input {
        Input { records: true, columns: None, warc: false }
    }

    fn open(&self, _: &Stream, _: &Offset, _: &[u8]) -> anyhow::Result<Box<dyn Destination>> {
        Ok(Box::new(Self))
    }
}

#[async_trait]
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
