//! The sites of streamed seeds, so that links from other sites into them are in scope.
//!
//! A site is the 8-byte hash of a seed's host, domain or directory. The hashes are in the checkpoints `job/NAME/sites-N`, which
//! count from 0. Only the last one grows.

use std::{
    collections::HashSet,
    convert::Infallible,
    sync::atomic::{AtomicU32, Ordering::Relaxed},
    time::Duration,
};

use anyhow::Context as _;
use bytes::Bytes;
use dolomedes_document::url::{ScopeKind, registrable_domain};
use parking_lot::RwLock;
use url::{Position, Url};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::frontier::Frontier;

/// A checkpoint of this size is full.
const FULL_BYTES: usize = 64 << 10;
/// How often a node of a cluster looks for further sites.
const POLL: Duration = Duration::from_secs(1);

/// Hashes the sites of one job.
#[derive(Clone, Copy, Debug)]
pub struct SiteHasher {
    scope: ScopeKind,
    hash_seed: u64,
}

impl SiteHasher {
    /// `None` if the seeds do not limit the links that a job follows.
    pub fn new(scope: ScopeKind, max_depth: Option<u32>, hash_seed: u64) -> Option<Self> {
        (scope != ScopeKind::Any && max_depth != Some(0)).then_some(Self { scope, hash_seed })
    }

    /// The site that a canonical seed brings into scope.
    pub fn of_seed(self, seed: &Url) -> u64 {
        let path = seed.path();
        let directory = &path[..path.rfind('/').map_or(0, |slash| slash + 1)];
        self.hash(seed, if self.scope == ScopeKind::Prefix { directory } else { "/" })
    }

    fn hash(self, url: &Url, directory: &str) -> u64 {
        let host = match self.scope {
            ScopeKind::Domain => registrable_domain(url).or(url.host_str()).unwrap_or_default(),
            _ => &url[Position::BeforeHost..Position::AfterPort],
        };
        let host = host.trim_prefix("www.");
        xxh3_64_with_seed(directory.as_bytes(), xxh3_64_with_seed(host.as_bytes(), self.hash_seed))
    }
}

fn checkpoint_name(job: &str, number: u32) -> String {
    format!("job/{job}/sites-{number}")
}

fn decode(checkpoint: &[u8]) -> impl Iterator<Item = u64> {
    checkpoint.as_chunks().0.iter().map(|bytes| u64::from_le_bytes(*bytes))
}

/// Adds sites to those of `job`. Several callers may do so at once.
pub async fn store(frontier: &Frontier, job: &str, mut sites: Vec<u64>) -> anyhow::Result<()> {
    const FAILED: &str = "cannot store the sites of the seeds";
    sites.sort_unstable();
    sites.dedup();
    if sites.is_empty() {
        return Ok(());
    }
    let mut number = last_number(frontier, job).await.context(FAILED)?;
    // 0 stands for a checkpoint that does not exist. A failed swap tells the real version.
    let mut version = 0;
    loop {
        let name = checkpoint_name(job, number);
        let stored = frontier.checkpoint(&name).await.context(FAILED)?.unwrap_or_default();
        let known: HashSet<u64> = decode(&stored).collect();
        sites.retain(|site| !known.contains(site));
        if sites.is_empty() {
            return Ok(());
        }
        if stored.len() >= FULL_BYTES {
            number += 1;
            version = 0;
            continue;
        }
        let mut value = stored.to_vec();
        value.extend(sites.iter().flat_map(|site| site.to_le_bytes()));
        match frontier.swap_checkpoint(&name, version, Some(value.into())).await.context(FAILED)? {
            Some(current) => version = current,
            None => return Ok(()),
        }
    }
}

/// The number of the last checkpoint, or 0.
async fn last_number(frontier: &Frontier, job: &str) -> anyhow::Result<u32> {
    let mut last = 0;
    let mut step = 1;
    while step > 0 {
        if frontier.checkpoint(&checkpoint_name(job, last + step)).await?.is_some() {
            last += step;
            step *= 2;
        } else {
            step /= 2;
        }
    }
    Ok(last)
}

/// The sites that this node has read.
#[derive(Debug)]
pub(crate) struct Sites {
    hasher: SiteHasher,
    sorted: RwLock<Vec<u64>>,
    /// Rises when sites are added.
    generation: AtomicU32,
    /// The first checkpoint that was not full.
    next: AtomicU32,
}

impl Sites {
    pub(crate) fn new(scope: ScopeKind, hash_seed: u64) -> Self {
        let hasher = SiteHasher { scope, hash_seed };
        Self { hasher, sorted: RwLock::default(), generation: 0.into(), next: 0.into() }
    }

    pub(crate) fn generation(&self) -> u32 {
        self.generation.load(Relaxed)
    }

    /// Whether a canonical URL is on one of them.
    pub(crate) fn covers(&self, url: &Url) -> bool {
        if self.generation() == 0 {
            return false;
        }
        let levels = if self.hasher.scope == ScopeKind::Prefix { usize::MAX } else { 1 };
        let mut slashes = url.path().match_indices('/').take(levels);
        slashes.any(|(slash, _)| self.contains(self.hasher.hash(url, &url.path()[..=slash])))
    }

    pub(crate) fn contains(&self, site: u64) -> bool {
        self.sorted.read().binary_search(&site).is_ok()
    }

    /// Reads those that have been stored since the last call.
    pub(crate) async fn load(&self, frontier: &Frontier, job: &str) -> anyhow::Result<()> {
        let mut found = Vec::new();
        let mut number = self.next.load(Relaxed);
        loop {
            let stored: Bytes = frontier
                .poll_checkpoint(&checkpoint_name(job, number))
                .await
                .context("cannot read the sites of the seeds")?
                .unwrap_or_default();
            found.extend(decode(&stored).filter(|site| !self.contains(*site)));
            if stored.len() < FULL_BYTES {
                break;
            }
            number += 1;
        }
        self.add(found);
        self.next.store(number, Relaxed);
        Ok(())
    }

    /// Keeps reading them in a cluster, where seeds arrive while a job runs.
    pub(crate) async fn follow(&self, frontier: &Frontier, job: &str) -> Infallible {
        if !matches!(frontier, Frontier::Cluster(_)) {
            std::future::pending::<()>().await;
        }
        loop {
            tokio::time::sleep(POLL).await;
            // It fails only if the frontier is closed, which ends the run.
            let _ = self.load(frontier, job).await;
        }
    }

    fn add(&self, mut sites: Vec<u64>) {
        if sites.is_empty() {
            return;
        }
        sites.sort_unstable();
        let mut sorted = self.sorted.write();
        if sorted.is_empty() {
            *sorted = sites;
        } else {
            sorted.extend(sites);
            // The stable sort merges the two runs in linear time.
            sorted.sort();
        }
        self.generation.fetch_add(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_site_covers_what_a_stored_seed_would() {
        let seed = Url::parse("https://www.a.test/docs/intro").unwrap();
        for (link, expected) in [
            ("http://a.test/docs/x/y", [true, true, true]),
            ("https://www.a.test/blog/", [true, true, false]),
            ("https://shop.a.test/docs/", [false, true, false]),
            ("https://a.test:8443/docs/", [false, true, false]),
            ("https://b.test/docs/", [false, false, false]),
        ] {
            let found = [ScopeKind::Host, ScopeKind::Domain, ScopeKind::Prefix].map(|scope| {
                let sites = Sites::new(scope, 7);
                sites.add(vec![sites.hasher.of_seed(&seed)]);
                sites.covers(&link.parse().unwrap())
            });
            assert_eq!(found, expected, "{link}");
        }
    }
}
