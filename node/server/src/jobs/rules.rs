//! The versions of a job's rules: the submitted one, then those in the history of the job's rules checkpoint.

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use dolomedes_items::{RuleVersion, checkpoint_name};
use dolomedes_netproto::wire::{Client, v1};
use dolomedes_sink::sink::ColumnTypes;

use super::Spec;

/// Published versions that are kept. At the largest size they still fit into one reply.
const KEEP: u32 = 30;

/// The `Checkpoints` service.
#[tonic::async_trait]
pub trait Checkpoints: Sync {
    /// `GetCheckpoint`.
    async fn get(&self, name: &str) -> anyhow::Result<v1::GetCheckpointReply>;
    /// One page of `CheckpointHistory`.
    async fn history(&self, name: &str, after: u64) -> anyhow::Result<Vec<v1::CheckpointVersion>>;
    /// Returns whether it still had the version `expect`, and so was written.
    async fn set(&self, name: &str, value: Bytes, expect: u64, keep: u32) -> anyhow::Result<bool>;
}

#[tonic::async_trait]
impl Checkpoints for Client {
    async fn get(&self, name: &str) -> anyhow::Result<v1::GetCheckpointReply> {
        Ok(self.get_checkpoint(name).await?)
    }

    async fn history(&self, name: &str, after: u64) -> anyhow::Result<Vec<v1::CheckpointVersion>> {
        Ok(self.checkpoint_history(name, after).await?)
    }

    async fn set(&self, name: &str, value: Bytes, expect: u64, keep: u32) -> anyhow::Result<bool> {
        Ok(self.set_checkpoint(name, Some(value), Some(expect), keep, None).await?.written)
    }
}

/// The versions as they were when they were loaded.
pub struct Versions {
    /// Whose rules they are.
    pub job: v1::Job,
    /// Oldest first; never empty.
    pub texts: Vec<String>,
    checkpoint_version: u64,
}

impl Versions {
    /// Fails if the job has no rules.
    pub async fn load(store: &dyn Checkpoints, job: v1::Job) -> anyhow::Result<Self> {
        let (name, submitted) = (&job.name, Spec::options(&job.options)?.rules_text);
        let mut texts =
            vec![submitted.with_context(|| format!("job `{name}` has no rules; submit a job with --rules"))?];
        let checkpoint = checkpoint_name(name);
        let current = store.get(&checkpoint).await?;
        let mut after = 0;
        while let page @ [.., last] = &store.history(&checkpoint, after).await?[..] {
            let earlier = page.iter().filter(|past| past.version < current.version);
            texts.extend(earlier.map(|past| String::from_utf8_lossy(&past.value).into_owned()));
            after = last.version;
        }
        texts.extend((current.version > 0).then(|| String::from_utf8_lossy(&current.value).into_owned()));
        Ok(Self { job, texts, checkpoint_version: current.version })
    }

    /// Newest first. Nodes never used a version that does not parse.
    pub fn parsed(&self) -> Vec<RuleVersion> {
        self.texts.iter().rev().cloned().flat_map(RuleVersion::parse).collect()
    }

    /// Makes `new` the current version, and returns whether it was not that already. `earlier` is [`Self::parsed`].
    pub async fn publish(
        &self,
        store: &dyn Checkpoints,
        new: &RuleVersion,
        earlier: &[RuleVersion],
    ) -> anyhow::Result<bool> {
        let job = &self.job.name;
        dolomedes_items::require_unmasked(&new.text)?;
        if self.texts.last() == Some(&new.text) {
            return Ok(false);
        }
        ensure!(
            !new.rules.renders() || Spec::renders_with(&Spec::options(&self.job.options)?),
            "these rules need a browser, but job `{job}` was submitted without rendering; submit a new job with them"
        );
        let overtaken = || {
            format!("another version was published meanwhile; see `dolomedes rules diff {job}` and try again")
        };
        // The column types are published before the version that needs them.
        let name = ColumnTypes::checkpoint_name(job);
        let current = store.get(&name).await?;
        let stored = (current.version > 0).then(|| ColumnTypes::decode(&current.value)).transpose();
        let mut columns = stored.with_context(|| format!("in the checkpoint `{name}`"))?.unwrap_or_default();
        earlier.iter().rev().chain([new]).for_each(|version| columns.add(&version.rules.item_types()));
        ensure!(store.set(&name, columns.encode()?.into(), current.version, 0).await?, overtaken());
        ensure!(
            store.set(&checkpoint_name(job), new.text.clone().into(), self.checkpoint_version, KEEP).await?,
            overtaken()
        );
        Ok(true)
    }
}
