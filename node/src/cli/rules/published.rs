//! The versions of a job's rules: the submitted one, then those in the history of the job's rules checkpoint.

use anyhow::{Context as _, ensure};
use clap::Args;
use dolomedes_netproto::wire::{Client, v1};
use dolomedes_server::jobs::Spec;
use dolomedes_sink::{
    items::{RuleVersion, checkpoint_name, version_id},
    sink::ColumnTypes,
};
use serde_json::json;
use similar::TextDiff;

use super::Report;
use crate::cli::to::To;

/// Published versions that are kept. At the largest size they still fit into one reply.
const KEEP: u32 = 30;

#[derive(Args)]
pub(super) struct JobArgs {
    #[command(flatten)]
    to: To,
    /// Job name
    job: String,
}

pub(super) struct History {
    client: Client,
    job: v1::Job,
    /// Oldest first; never empty.
    texts: Vec<String>,
    checkpoint_version: u64,
}

impl History {
    pub(super) async fn load(JobArgs { to, job: name }: JobArgs) -> anyhow::Result<Self> {
        let client = to.client()?;
        let job = client.show_job(&name).await?;
        let submitted = Spec::options(&job.options)?.rules_text;
        let mut texts =
            vec![submitted.with_context(|| format!("job `{name}` has no rules; submit a job with --rules"))?];
        let checkpoint = checkpoint_name(&name);
        let current = client.get_checkpoint(&checkpoint).await?;
        let mut after = 0;
        while let page @ [.., last] = &client.checkpoint_history(&checkpoint, after).await?[..] {
            let earlier = page.iter().filter(|past| past.version < current.version);
            texts.extend(earlier.map(|past| String::from_utf8_lossy(&past.value).into_owned()));
            after = last.version;
        }
        texts.extend((current.version > 0).then(|| String::from_utf8_lossy(&current.value).into_owned()));
        Ok(Self { client, job, texts, checkpoint_version: current.version })
    }

    /// The text of the version `id`, or else of the one `back` steps before the current one.
    pub(super) fn find(&self, id: Option<&str>, back: usize) -> anyhow::Result<&str> {
        let (job, mut texts) = (&self.job.name, self.texts.iter().rev().map(String::as_str));
        match id {
            None => texts.nth(back).with_context(|| format!("job `{job}` has only one version of its rules")),
            Some(id) => texts.find(|text| version_id(text) == id).with_context(|| {
                format!(
                    "job `{job}` has no rules version `{id}`; list them with `dolomedes rules history {job}`"
                )
            }),
        }
    }

    pub(super) async fn publish(&self, RuleVersion { id, text, .. }: RuleVersion) -> anyhow::Result<Report> {
        let job = &self.job.name;
        let changed = self.texts.last() != Some(&text);
        if changed {
            self.reserve_columns(&text).await?;
            let expected = Some(self.checkpoint_version);
            let set = self
                .client
                .set_checkpoint(&checkpoint_name(job), Some(text.into()), expected, KEEP, None)
                .await?;
            ensure!(set.written, self.overtaken());
        }
        if matches!(self.job.state(), v1::JobState::Finished | v1::JobState::Cancelled) {
            eprintln!("warning: job {job} has ended; pages that it has fetched are not extracted again");
        }
        let state = if changed { "published" } else { "already current" };
        Ok((
            format!("job {job}: rules version {id} is {state}\n"),
            json!({"job": job, "version": id, "changed": changed}),
        ))
    }

    /// Publishes the column types before the version that needs them.
    async fn reserve_columns(&self, text: &str) -> anyhow::Result<()> {
        let name = ColumnTypes::checkpoint_name(&self.job.name);
        let current = self.client.get_checkpoint(&name).await?;
        let stored = (current.version > 0).then(|| ColumnTypes::decode(&current.value)).transpose();
        let mut columns = stored.with_context(|| format!("in the checkpoint `{name}`"))?.unwrap_or_default();
        // Nodes never used a version that does not parse.
        for version in self.texts.iter().cloned().chain([text.to_owned()]).flat_map(RuleVersion::parse) {
            columns.add(&version.rules.item_types());
        }
        let value = Some(columns.encode()?.into());
        let set = self.client.set_checkpoint(&name, value, Some(current.version), 0, None).await?;
        ensure!(set.written, self.overtaken());
        Ok(())
    }

    fn overtaken(&self) -> String {
        format!(
            "another version was published meanwhile; see `dolomedes rules diff {}` and try again",
            self.job.name
        )
    }

    pub(super) fn list(&self) -> Report {
        let entry = |(index, text): (usize, &String)| {
            let (id, current) = (version_id(text), index + 1 == self.texts.len());
            let source = if index == 0 { "submitted" } else { "published" };
            let line = format!("{id}  {source}{}\n", if current { "  (current)" } else { "" });
            (line, json!({"version": id, "source": source, "current": current, "text": text}))
        };
        let (lines, values): (String, Vec<_>) = self.texts.iter().enumerate().map(entry).unzip();
        (lines, values.into())
    }

    pub(super) fn diff(&self, old: Option<&str>, new: Option<&str>) -> anyhow::Result<Report> {
        let (old, new) = (self.find(old, 1)?, self.find(new, 0)?);
        let (old_id, new_id) = (version_id(old), version_id(new));
        let diff = TextDiff::from_lines(old, new).unified_diff().header(&old_id, &new_id).to_string();
        Ok((diff.clone(), json!({"old": old_id, "new": new_id, "diff": diff})))
    }
}
