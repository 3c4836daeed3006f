//! The commands for the published versions of a job's rules.

use anyhow::Context as _;
use clap::Args;
use dolomedes_items::{RuleVersion, version_id};
use dolomedes_netproto::wire::{Client, v1};
use dolomedes_server::jobs::rules::Versions;
use serde_json::json;

use super::Report;
use crate::cli::to::To;

#[derive(Args)]
pub(super) struct JobArgs {
    #[command(flatten)]
    to: To,
    /// Job name
    job: String,
}

pub(super) struct History {
    client: Client,
    versions: Versions,
}

impl History {
    pub(super) async fn load(JobArgs { to, job }: JobArgs) -> anyhow::Result<Self> {
        let client = to.client()?;
        let versions = Versions::load(&client, client.show_job(&job).await?).await?;
        Ok(Self { client, versions })
    }

    /// The text of the version `id`, or else of the one `back` steps before the current one.
    pub(super) fn find(&self, id: Option<&str>, back: usize) -> anyhow::Result<&str> {
        let (job, mut texts) =
            (&self.versions.job.name, self.versions.texts.iter().rev().map(String::as_str));
        match id {
            None => texts.nth(back).with_context(|| format!("job `{job}` has only one version of its rules")),
            Some(id) => texts.find(|text| version_id(text) == id).with_context(|| {
                format!(
                    "job `{job}` has no rules version `{id}`; list them with `dolomedes rules history {job}`"
                )
            }),
        }
    }

    pub(super) async fn publish(&self, new: RuleVersion) -> anyhow::Result<Report> {
        let (job, id) = (&self.versions.job.name, &new.id);
        let changed = self.versions.publish(&self.client, &new, &self.versions.parsed()).await?;
        if matches!(self.versions.job.state(), v1::JobState::Finished | v1::JobState::Cancelled) {
            eprintln!("warning: job {job} has ended; pages that it has fetched are not extracted again");
        }
        let state = if changed { "published" } else { "already current" };
        Ok((
            format!("job {job}: rules version {id} is {state}\n"),
            json!({"job": job, "version": id, "changed": changed}),
        ))
    }

    pub(super) fn list(&self) -> Report {
        let entry = |(index, text): (usize, &String)| {
            let (id, current) = (version_id(text), index + 1 == self.versions.texts.len());
            let source = if index == 0 { "submitted" } else { "published" };
            let line = format!("{id}  {source}{}\n", if current { "  (current)" } else { "" });
            (line, json!({"version": id, "source": source, "current": current, "text": text}))
        };
        let (lines, values): (String, Vec<_>) = self.versions.texts.iter().enumerate().map(entry).unzip();
        (lines, values.into())
    }

    pub(super) fn diff(&self, old: Option<&str>, new: Option<&str>) -> anyhow::Result<Report> {
        let (old, new) = (self.find(old, 1)?, self.find(new, 0)?);
        let (old_id, new_id) = (version_id(old), version_id(new));
        let diff = dolomedes_report::diff::of_files(&old_id, old, &new_id, new);
        Ok((diff.clone(), json!({"old": old_id, "new": new_id, "diff": diff})))
    }
}
