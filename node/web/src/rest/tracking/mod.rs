//! Firecrawl's format `changeTracking`. It compares scrapes and crawls that have no job in common, so the last versions of each
//! page are kept in checkpoints of their own.
//!
//! The checkpoints hold the versions of about half a million pages, and up to 2 GiB of their compressed text for `git-diff`.

mod memory;

use anyhow::bail;
use dolomedes_options::{clock::rfc3339_ms, redact};
use dolomedes_raft::{
    cluster::{ClusterNode, META},
    command::{Command, Reply},
};
use dolomedes_report::diff;
use dolomedes_results::page_key;
use dolomedes_server::jobs::spec::TRACKED_PREFIX;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use prost::Message as _;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use self::memory::{Memory, Previous, Version};
use super::{
    document::{Document, Formats},
    error::Error,
    scrape::compute,
};

const CHECKPOINTS: u128 = 16_384;
const PAGES_AT_ONCE: usize = 32;
/// Another request may write the same checkpoint.
const ATTEMPTS: usize = 16;
/// Longer Markdown would not fit into a checkpoint even when it is compressed.
const MAX_MARKDOWN_BYTES: usize = 4 << 20;

/// The options of the format.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Tracking {
    tag: String,
    wants_diff: bool,
}

impl Tracking {
    /// Reads the format's object, or the `changeTrackingOptions` of version 1.
    pub(super) fn parse(options: &Value) -> Result<Self, Error> {
        let modes = options["modes"].as_array().map_or(&[][..], Vec::as_slice);
        if let Some(mode) = modes.iter().find(|mode| *mode != "git-diff") {
            let mode = redact::excerpt(&mode.to_string());
            return Err(Error::bad(format!(
                "the mode {mode} of `changeTracking` is not supported; use git-diff, or a job with rules"
            )));
        }
        Ok(Self {
            tag: options["tag"].as_str().unwrap_or_default().to_owned(),
            wants_diff: !modes.is_empty(),
        })
    }
}

#[derive(Clone, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Tracked {
    previous_scrape_at: Option<String>,
    change_status: &'static str,
    visibility: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    diff: Option<Value>,
}

/// The same as [`track`] for many documents.
pub(super) async fn track_all(
    node: &ClusterNode,
    formats: &Formats,
    documents: Vec<Document>,
) -> Result<Vec<Document>, Error> {
    stream::iter(documents)
        .map(|document| track(node, formats, document))
        .buffered(PAGES_AT_ONCE)
        .try_collect()
        .await
}

/// Adds `changeTracking` to a document, if the formats have it.
pub(super) async fn track(
    node: &ClusterNode,
    formats: &Formats,
    mut document: Document,
) -> Result<Document, Error> {
    let Some(tracking) = &formats.tracking else { return Ok(document) };
    // Any other error says nothing about the page.
    let markdown = match (document.metadata.status, &document.markdown) {
        (Some(404 | 410), _) => None,
        (Some(200..300), Some(markdown)) => Some(markdown.clone()),
        _ => return Ok(document),
    };
    let digest = markdown.as_deref().map(|text| page_key(text) as u64);
    let kept = markdown.clone().filter(|text| tracking.wants_diff && text.len() <= MAX_MARKDOWN_BYTES);
    let text = compute(move || zstd::bulk::compress(kept?.as_bytes(), 0).ok()).await?;

    let key = page_key(
        &json!([tracking.tag, document.metadata.url, formats.main, formats.include, formats.exclude])
            .to_string(),
    );
    let version = Version { at_ms: document.fetched_ms, digest, text: text.map(Into::into) };
    let previous = match remember(node, key, version).await.map_err(Error::unavailable)? {
        Previous::Version(previous) => Some(previous),
        Previous::Nothing => None,
        Previous::Forgotten => {
            document.warn("`changeTracking` no longer has the version before this one");
            return Ok(document);
        }
    };

    let change_status = match previous.as_ref().and_then(|previous| previous.digest) {
        _ if digest.is_none() => "removed",
        None => "new",
        last if last == digest => "same",
        Some(_) => "changed",
    };
    let previous_scrape_at = previous.as_ref().map(|previous| rfc3339_ms(previous.at_ms));
    let mut diff = None;
    if tracking.wants_diff && change_status == "changed" {
        diff = compute(move || {
            let old = zstd::bulk::decompress(&previous?.text?, MAX_MARKDOWN_BYTES).ok()?;
            Some(diff::for_firecrawl(str::from_utf8(&old).ok()?, &markdown?))
        })
        .await?;
        if diff.is_none() {
            document.warn("there is no diff, because the last version was fetched without git-diff, or was too large to keep");
        }
    }
    document.change_tracking =
        Some(Tracked { previous_scrape_at, change_status, visibility: "visible", diff });
    Ok(document)
}

async fn remember(node: &ClusterNode, key: u128, version: Version) -> anyhow::Result<Previous> {
    let name = format!("{TRACKED_PREFIX}{}", (key >> 64) % CHECKPOINTS);
    for _ in 0..ATTEMPTS {
        let (expected, stored) = node.versioned_checkpoint(&name).await?.unwrap_or_default();
        let mut memory = Memory::decode(stored.clone()).unwrap_or_default();
        let previous = memory.add(key as u64, version.clone());
        let value = memory.encode_to_vec();
        if value == stored {
            return Ok(previous);
        }

        let set = Command::SetCheckpoint {
            name: name.clone(),
            expect: Some(expected),
            value: Some(value.into()),
            keep: 0,
            guard: None,
        };
        match node.submit(META, set).await? {
            Reply::Checkpoint { written: true, .. } => return Ok(previous),
            Reply::Checkpoint { .. } => {}
            other => bail!("the page cannot be stored for `changeTracking`: {other:?}"),
        }
    }
    bail!("too many requests track this page at once")
}
