//! The settings that are stored with a crawl.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
};

use anyhow::Context as _;
use dolomedes_document::{url::scope::ScopeKind, usage::Purpose};
use dolomedes_options::JobOptions;
use serde::{Deserialize, Serialize};

use crate::seal;

/// The persistent settings of a crawl, which determine its URLs and its output.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct JobSpec {
    /// Start URLs, as parsed.
    pub seeds: Vec<String>,
    /// The scope, relative to the seeds.
    pub scope: ScopeKind,
    /// Include patterns; if there are any, a URL must match one.
    pub include: Vec<String>,
    /// Exclude patterns; a URL must match none.
    pub exclude: Vec<String>,
    /// Maximum link depth from a seed. It is applied as each page is parsed, so it cannot change later.
    #[serde(default)]
    pub max_depth: Option<u32>,
    /// Follow embedded resources, too.
    pub assets: bool,
    /// Read the sitemaps that robots.txt names.
    pub sitemaps: bool,
    /// Keep session and tracking parameters.
    pub keep_tracking: bool,
    /// Sort query parameters.
    pub sort_query: bool,
    /// Fetch links under their seed's name, whether or not they have `www.` and TLS.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub fold_twins: bool,
    /// Disregard robots.txt, meta robots and nofollow.
    pub ignore_robots: bool,
    /// What the content is collected for.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub purposes: BTreeSet<Purpose>,
    /// Output directory, absolute.
    pub out: PathBuf,
    /// Write WARC files.
    pub warc: bool,
    /// Key of the fingerprint hash: unpredictable, so that no site can craft URLs that collide with another's.
    #[serde(default)]
    pub hash_seed: u64,
    /// Whether any run may have rendered, so that routes are pages.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub renders: bool,
    /// The last run's values of the options whose change gets a warning.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub last_run: BTreeMap<String, String>,
    /// The directories of the rules' `start` in the last run, as far as they fit.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub starts: BTreeSet<String>,
    /// What earlier changes have left behind.
    #[serde(default, skip_serializing_if = "History::is_empty")]
    pub history: History,
}

/// What the changes and losses of a crawl or job mean for its later visits.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct History {
    /// The directories of the seeds that were removed.
    pub retired: Vec<String>,
    /// A page whose last visit had a lower one is downloaded in full, and all its items are written, changed or not.
    pub generation: u32,
    /// The round that makes up for the latest loss of records, or 0.
    pub loss_round: u64,
    /// The site whose items have ids without its name. `None` if that holds for all, as in a crawl that an earlier release began.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_site: Option<String>,
}

impl History {
    /// Whether nothing has changed or was lost.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Has each page's next visit write all that it finds.
    pub fn write_again(&mut self) {
        self.generation = self.generation.saturating_add(1);
    }
}

impl JobSpec {
    /// The stored form. With `seals`, the logins of the seeds are [sealed](seal).
    pub(crate) fn encode(&self, seals: bool) -> anyhow::Result<Vec<u8>> {
        let mut stored = self.clone();
        if seals {
            stored.seeds = self.seeds.iter().map(|seed| seal::close_login(seed)).collect();
        }
        Ok(serde_json::to_vec(&stored)?)
    }

    pub(crate) fn decode(bytes: &[u8]) -> anyhow::Result<Self> {
        let mut spec: Self = serde_json::from_slice(bytes)
            .context("this release cannot read the job spec in the data directory")?;
        spec.seeds = spec.seeds.iter().map(|seed| seal::open_login(seed)).collect();
        Ok(spec)
    }

    pub(super) fn new(seeds: Vec<String>, options: &JobOptions, renders: bool, out: PathBuf) -> Self {
        Self {
            seeds,
            scope: options.scope.unwrap_or(ScopeKind::Host),
            include: options.include.clone(),
            exclude: options.exclude.clone(),
            max_depth: options.max_depth,
            assets: options.assets,
            sitemaps: !options.no_sitemaps,
            keep_tracking: options.keep_tracking,
            sort_query: options.sort_query,
            fold_twins: options.fold_twins,
            ignore_robots: options.ignore_robots,
            purposes: options.purpose.iter().copied().collect(),
            out,
            warc: options.warc,
            hash_seed: 0,
            renders,
            last_run: BTreeMap::new(),
            starts: BTreeSet::new(),
            history: History::default(),
        }
    }
}
