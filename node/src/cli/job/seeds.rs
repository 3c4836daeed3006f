//! `job submit --seeds`: streams a seed file to the cluster in batches.

use std::{
    fmt::Display,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::Context as _;
use dolomedes_crawl::seeds::{SeedLine, SeedReader};
use dolomedes_netproto::wire::{Client, v1};
use indicatif::HumanCount;
use serde::Serialize;
use tokio::sync::mpsc;

/// Lines that are read ahead, and seeds per call.
const BATCH_SEEDS: usize = 4_096;
/// A batch is sent once it has this many bytes.
const BATCH_BYTES: usize = 1 << 20;
/// Further bad lines are only counted.
const MAX_REPORTED: u64 = 100;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// An opened seed file.
pub(super) struct SeedFile {
    reader: SeedReader,
    /// Its first URLs, which are stored with a new job.
    pub scope: Vec<String>,
}

/// The counts of added, known and skipped seeds.
#[derive(Default, Serialize)]
pub(super) struct Upload {
    #[serde(skip)]
    pub created: bool,
    added: u64,
    known: u64,
    skipped: u64,
}

impl SeedFile {
    pub(super) fn open(path: &Path) -> anyhow::Result<Self> {
        let mut reader = SeedReader::open(path)?;
        Ok(Self { scope: reader.scope_seeds()?, reader })
    }

    pub(super) fn streaming_notice(&self) -> Option<String> {
        self.reader.streaming_notice()
    }

    /// Creates or joins `job`, whose seeds include [`Self::scope`], and queues the rest of the file.
    pub(super) async fn upload(self, client: &Client, job: v1::SubmitJobRequest) -> anyhow::Result<Upload> {
        let v1::SubmitJobRequest { name, seeds, options, ca } = job;
        let mut upload = Upload::default();
        upload.send(client, &name, seeds, Some(v1::JobDefinition { options, ca })).await?;
        if !upload.created {
            eprintln!("job {name} already exists; adding new seeds to it");
        }
        self.stream(client, &name, &mut upload).await.with_context(|| {
            format!("job {name} has only part of its seeds ({upload}); run the command again to add the rest")
        })?;
        Ok(upload)
    }

    async fn stream(self, client: &Client, name: &str, upload: &mut Upload) -> anyhow::Result<()> {
        let Self { mut reader, scope } = self;
        let (sender, mut lines) = mpsc::channel(BATCH_SEEDS);
        // Not a blocking task: the runtime would wait for it at exit, even if standard input stays open.
        std::thread::Builder::new()
            .name("seeds".to_owned())
            .spawn(move || reader.all(|line| sender.blocking_send(line).is_ok()))
            .context("cannot start a thread")?;
        let (mut already_sent, mut shown) = (scope.len(), Instant::now());
        let (mut batch, mut bytes, mut result) = (Vec::new(), 0, Ok(()));
        while let Some(line) = lines.recv().await {
            match line {
                Ok(SeedLine::Url(_)) if already_sent > 0 => already_sent -= 1,
                Ok(SeedLine::Url(url)) => {
                    bytes += url.as_str().len();
                    batch.push(url.into());
                }
                Ok(SeedLine::Bad(bad)) => upload.skip(bad),
                Err(error) => result = Err(error),
            }
            if !batch.is_empty() && (lines.is_empty() || batch.len() == BATCH_SEEDS || bytes >= BATCH_BYTES) {
                upload.send(client, name, std::mem::take(&mut batch), None).await?;
                bytes = 0;
            }
            if shown.elapsed() >= PROGRESS_INTERVAL {
                eprintln!("job {name}: {upload} so far");
                shown = Instant::now();
            }
        }
        result?;

        let skipped_lines = Some(upload.skipped);
        client
            .add_seeds(v1::AddSeedsRequest { name: name.to_owned(), skipped_lines, ..Default::default() })
            .await?;
        Ok(())
    }
}

/// Adds URLs and the contents of a seed file to an existing job.
pub(super) async fn add(
    client: &Client,
    name: &str,
    mut urls: Vec<String>,
    file: Option<SeedFile>,
) -> anyhow::Result<Upload> {
    let mut upload = Upload::default();
    urls.extend(file.iter().flat_map(|file| &file.scope).cloned());
    for batch in urls.chunks(BATCH_SEEDS) {
        upload.send(client, name, batch.to_vec(), None).await?;
    }
    if let Some(file) = file {
        let streamed = file.stream(client, name, &mut upload).await;
        streamed.with_context(|| format!("stopped after {upload}; run the command again to add the rest"))?;
    }
    Ok(upload)
}

impl Upload {
    async fn send(
        &mut self,
        client: &Client,
        name: &str,
        seeds: Vec<String>,
        definition: Option<v1::JobDefinition>,
    ) -> anyhow::Result<()> {
        let reply = client
            .add_seeds(v1::AddSeedsRequest { name: name.to_owned(), seeds, definition, skipped_lines: None })
            .await?;
        self.created |= reply.created;
        self.added = self.added.saturating_add(reply.added);
        self.known = self.known.saturating_add(reply.known);
        reply.rejected.iter().for_each(|seed| self.skip(&seed.reason));
        Ok(())
    }

    fn skip(&mut self, reason: impl Display) {
        match self.skipped {
            ..MAX_REPORTED => eprintln!("skipped {reason}"),
            MAX_REPORTED => eprintln!("further bad lines are counted but not shown"),
            _ => {}
        }
        self.skipped += 1;
    }
}

impl Display for Upload {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let [added, known, skipped] = [self.added, self.known, self.skipped].map(HumanCount);
        write!(f, "{added} seeds added, {known} already known, {skipped} skipped")
    }
}
