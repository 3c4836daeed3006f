//! The lines of a crawl's or job's items, with the publication that says which of them count.

use std::{
    fs::File,
    io::{self, BufReader},
    path::Path,
    sync::LazyLock,
};

use anyhow::Context as _;

use crate::{
    EARLIER_FILE, GONE_FILE, ITEMS_FILE, PUBLICATION_FILE,
    lines::Lines,
    publication::{Publication, site_of},
    state::Event,
    stored::Item,
    timeline::{Refusal, Timeline},
};

/// All lines of items, whether they are published or not.
#[derive(Default)]
pub struct ItemLog {
    /// In any order, but those from before `--fresh` come first.
    pub lines: Lines,
    /// The length of those.
    pub earlier_bytes: u64,
    /// `None` for the output of a release without audits, all of which counts.
    pub publication: Option<Publication>,
    /// The last step that counts, unless all do.
    pub until: Option<usize>,
}

static NO_TIMELINE: LazyLock<Timeline> = LazyLock::new(Timeline::default);

/// What a line means to a reader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// It has passed an audit.
    Published,
    /// No audit has seen its site yet.
    Provisional,
    /// It waits for an audit, or has failed one.
    Staged,
    /// It is from before `--fresh`, and its site has been read again since.
    Replaced,
}

impl Standing {
    /// Whether readers see it.
    pub fn is_visible(self) -> bool {
        matches!(self, Self::Published | Self::Provisional)
    }
}

impl From<Lines> for ItemLog {
    fn from(lines: Lines) -> Self {
        Self { lines, ..Self::default() }
    }
}

fn open_if_present(path: &Path) -> anyhow::Result<Option<File>> {
    match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        opened => opened.map(Some).with_context(|| format!("cannot read `{}`", path.display())),
    }
}

impl Publication {
    /// That of an output directory, if it has one.
    pub fn open(out: &Path) -> anyhow::Result<Option<Self>> {
        read_publication(out, Self::read_from)
    }

    /// Only its timeline.
    pub fn open_timeline(out: &Path) -> anyhow::Result<Timeline> {
        Ok(read_publication(out, Self::read_timeline)?.unwrap_or_default())
    }
}

fn read_publication<T>(
    out: &Path,
    read: fn(BufReader<File>) -> anyhow::Result<T>,
) -> anyhow::Result<Option<T>> {
    let path = out.join(PUBLICATION_FILE);
    let read = open_if_present(&path)?.map(|file| read(BufReader::new(file)));
    read.transpose().with_context(|| {
        format!(
            "cannot read `{}`; restore it, or remove it to publish every site as it is now",
            path.display()
        )
    })
}

impl ItemLog {
    /// That of an output directory. `None` if it has no items.
    pub fn open(out: &Path) -> anyhow::Result<Option<Self>> {
        // A crawl publishes only lines that its files have, and removes the earlier ones only afterwards.
        let earlier = open_if_present(&out.join(EARLIER_FILE))?;
        let publication = Publication::open(out)?;
        let earlier_bytes = earlier.as_ref().map(File::metadata).transpose()?.map_or(0, |it| it.len());

        let mut files = Vec::from_iter(earlier.map(|file| (EARLIER_FILE, file)));
        for name in [ITEMS_FILE, GONE_FILE] {
            files.extend(open_if_present(&out.join(name))?.map(|file| (name, file)));
        }
        if files.is_empty() {
            return Ok(None);
        }
        let named = files.into_iter().map(|(name, file)| (out.join(name).display().to_string(), file));
        Ok(Some(Self { lines: Lines::of(named)?, earlier_bytes, publication, until: None }))
    }

    /// That of its publication.
    pub fn timeline(&self) -> &Timeline {
        self.publication.as_ref().map_or(&NO_TIMELINE, |publication| &publication.timeline)
    }

    /// Leaves readers the lines that were published at a time.
    pub fn rewind(&mut self, time_ms: u64) -> Result<(), Refusal> {
        self.until = Some(self.timeline().step_at(time_ms)?);
        Ok(())
    }

    /// The position of the step that has published the item on the line at `place`, which was fetched at `time_ms`.
    pub(crate) fn step_of(&self, place: u64, item: &Item<'_>, time_ms: u64) -> Option<usize> {
        if place < self.earlier_bytes {
            return self.standing(place, item).is_visible().then_some(0);
        }
        self.publication.as_ref()?.step_of(item, time_ms)
    }

    /// That of the item on the line at `place`.
    pub fn standing(&self, place: u64, item: &Item<'_>) -> Standing {
        let publication = self.publication.as_ref();
        let site = publication.and_then(|it| it.sites.get(site_of(&item.url)));
        if place < self.earlier_bytes {
            let is_kept = site.is_some_and(|site| site.keeps_earlier);
            return if is_kept { Standing::Published } else { Standing::Replaced };
        }

        if let Some(until) = self.until {
            let step = self.step_of(place, item, item.event(place).rank.time_ms);
            return if step.is_some_and(|step| step <= until) {
                Standing::Published
            } else {
                Standing::Staged
            };
        }

        let version = item.version.unwrap_or(0);
        match site {
            Some(site) if site.mark < Some(version) => Standing::Staged,
            None if publication.is_some_and(|it| it.number == 0 || it.upto < version) => {
                Standing::Provisional
            }
            _ => Standing::Published,
        }
    }

    /// The part of the line at `place` in the state of its item. `position` is that of its [`Rank`](crate::Rank).
    pub fn event(&self, place: u64, item: &Item<'_>, position: u64) -> Event {
        let mut event = item.event(position);
        // The first round after `--fresh` may have no versions.
        if place < self.earlier_bytes {
            event.rank.epoch = 0;
            event.rank.time_ms = 0;
        }
        event
    }
}
