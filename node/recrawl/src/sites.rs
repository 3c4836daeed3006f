//! The sites of a job, each with its own results and doubts, so that one neither hides nor holds up another.

use std::{collections::HashMap, sync::Arc};

use dolomedes_results::publication::site_of;

use crate::{pass::Pass, tally::Tallies};

/// Why a site may have items that no inventory has.
#[derive(Clone, Default)]
pub(crate) struct Doubts {
    /// The URL of a listing's page that has failed.
    pub listing: Option<Arc<str>>,
    /// That of a new page that has failed.
    pub new_page: Option<Arc<str>>,
    /// A budget or another limit has ended a listing.
    pub is_open: bool,
    /// A page has not been visited under the current rules.
    pub is_outdated: bool,
    /// Its listings repeat entries, or robots.txt has begun to hide its pages. Then no row is deleted.
    pub is_unreliable: bool,
}

impl Doubts {
    pub(crate) fn hide_pages(&self) -> bool {
        self.listing.is_some() || self.is_open || self.is_outdated
    }

    fn add(&mut self, other: &Self) {
        self.listing = self.listing.take().or_else(|| other.listing.clone());
        self.new_page = self.new_page.take().or_else(|| other.new_page.clone());
        self.is_open |= other.is_open;
        self.is_outdated |= other.is_outdated;
        self.is_unreliable |= other.is_unreliable;
    }
}

/// What the pages of one site have.
#[derive(Default)]
pub(crate) struct SiteCensus {
    pub name: Arc<str>,
    /// See [`Pass::key_domain`]. An item may move among the sites of one.
    pub domain: Option<Box<str>>,
    /// Whether it has a seed. Any site may lead to one that has none, which may in turn lead to any.
    pub is_seeded: bool,
    /// Whether the seeds lead to any page of it that could be read.
    pub has_live_seed: bool,
    /// Whether this round has read such a page. Behind a listing that fails, its pages are not visited again.
    pub was_read: bool,
    /// Whether the user has said that its missing items are gone.
    pub is_accepted: bool,
    /// Whether the user has removed it, and dropped its rows.
    pub is_dropped: bool,
    pub doubts: Doubts,
    /// The pages that were not read, although the seeds lead to them or they have rows, and the URL of one.
    pub failed: (u64, String),
    /// The latest round in which one of those was read.
    pub failed_read_in: Option<u64>,
    pub tallies: Tallies,
}

impl SiteCensus {
    /// Whether a row that was not found is not on the site.
    pub(crate) fn is_whole(&self) -> bool {
        !self.doubts.hide_pages() && self.doubts.new_page.is_none()
    }
}

#[derive(Default)]
pub(crate) struct Sites {
    positions: HashMap<Arc<str>, u32>,
    pub all: Vec<SiteCensus>,
    /// The doubts that concern every site.
    pub common: Doubts,
    /// Once they are spread, those of any site.
    pub any: Doubts,
    has_live_seed: bool,
}

impl Sites {
    /// The position of the site of a URL, which is added if it is new.
    pub(crate) fn position(&mut self, pass: &Pass<'_>, url: &str) -> u32 {
        let name = site_of(url);
        if let Some(known) = self.positions.get(name) {
            return *known;
        }

        let is_accepted = pass.publication.sites.get(name).is_some_and(|site| site.is_accepted());
        let position = self.all.len() as u32;
        let name = Arc::<str>::from(name);
        self.positions.insert(name.clone(), position);
        self.all.push(SiteCensus {
            name,
            domain: (pass.key_domain)(url),
            is_accepted: is_accepted || pass.accepts_gone,
            has_live_seed: self.has_live_seed,
            doubts: self.any.clone(),
            ..SiteCensus::default()
        });
        position
    }

    pub(crate) fn at(&mut self, pass: &Pass<'_>, url: &str) -> &mut SiteCensus {
        let position = self.position(pass, url);
        &mut self.all[position as usize]
    }

    pub(crate) fn get(&self, url: &str) -> Option<&SiteCensus> {
        self.named(site_of(url))
    }

    pub(crate) fn named(&self, name: &str) -> Option<&SiteCensus> {
        self.all.get(*self.positions.get(name)? as usize)
    }

    /// Gives each site the doubts that others cast on it. Call it once, after the last page.
    pub(crate) fn spread(&mut self) {
        for site in &self.all {
            self.has_live_seed |= site.has_live_seed;
            self.any.add(&site.doubts);
            if !site.is_seeded {
                self.common.add(&site.doubts);
            }
        }
        self.any.add(&self.common);

        for site in &mut self.all {
            site.doubts.add(if site.is_seeded { &self.common } else { &self.any });
            site.has_live_seed |= !site.is_seeded && self.has_live_seed;
        }
        self.share_within_domains();
    }

    fn share_within_domains(&mut self) {
        let mut domains = HashMap::<Box<str>, Doubts>::new();
        for site in &self.all {
            if let Some(domain) = &site.domain {
                domains.entry(domain.clone()).or_default().add(&site.doubts);
            }
        }

        for site in &mut self.all {
            if let Some(shared) = site.domain.as_ref().and_then(|domain| domains.get(domain)) {
                site.doubts.add(shared);
            }
        }
    }

    /// Marks the sites of these URLs as unreliable, and those that they may lead to.
    pub(crate) fn distrust<'u>(&mut self, urls: impl IntoIterator<Item = &'u str>) {
        let mut concerns_all = false;
        for url in urls {
            self.any.is_unreliable = true;
            let site = self.positions.get(site_of(url)).map(|at| &mut self.all[*at as usize]);
            match site.filter(|site| site.is_seeded) {
                Some(site) => site.doubts.is_unreliable = true,
                None => concerns_all = true,
            }
        }
        for site in self.all.iter_mut().filter(|site| concerns_all || !site.is_seeded) {
            site.doubts.is_unreliable |= self.any.is_unreliable;
        }
        self.share_within_domains();
    }
}
