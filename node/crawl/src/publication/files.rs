//! The publication of a standalone crawl. Whoever changes it holds the lock of the output directory.

use std::{
    collections::HashSet,
    io::{self, BufWriter, Write as _},
    path::Path,
};

use anyhow::Context as _;
use dolomedes_results::{
    CurrentItems, EARLIER_FILE, Item, ItemLog, PUBLICATION_FILE,
    publication::{Publication, Recipe, site_of},
};
use dolomedes_storage::file;

fn replace(path: &Path, write: impl FnOnce(&mut dyn io::Write) -> io::Result<()>) -> anyhow::Result<()> {
    path.parent()
        .map_or(Ok(()), file::create_dirs)
        .with_context(|| format!("cannot write `{}`", path.display()))?;
    file::replace_via(path, &path.with_extension("dolomedes-part"), |file| {
        let mut buffered = BufWriter::new(file);
        write(&mut buffered)?;
        buffered.flush()
    })?;
    Ok(())
}

fn remove(path: &Path) -> anyhow::Result<()> {
    #[expect(clippy::disallowed_methods, reason = "a file that only this module writes")]
    match std::fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.with_context(|| format!("cannot remove `{}`", path.display())),
    }
}

/// Replaces the publication at once. Blocks.
pub fn store(out: &Path, publication: &Publication) -> anyhow::Result<()> {
    replace(&out.join(PUBLICATION_FILE), |mut file| publication.write_to(&mut file))
}

/// Removes the rows from before `--fresh`. Blocks.
pub(crate) fn forget_earlier(out: &Path) -> anyhow::Result<()> {
    remove(&out.join(EARLIER_FILE))
}

/// Removes all that was published. Blocks.
pub(crate) fn forget(out: &Path) -> anyhow::Result<()> {
    remove(&out.join(PUBLICATION_FILE))?;
    forget_earlier(out)
}

/// Before `--fresh` deletes the items, saves the published rows. Readers keep seeing them until their site passes an audit, if
/// the new `recipe` covers them. Otherwise they only tell a database which of its rows are outdated. Returns the number of
/// sites that start empty. Blocks.
pub(crate) fn carry_over(out: &Path, mut recipe: Recipe) -> anyhow::Result<usize> {
    let Some(log) = ItemLog::open(out)? else { return forget(out).map(|()| 0) };
    let mut items = CurrentItems::read(log, &mut |_| {})?;
    let mut carried = HashSet::new();
    replace(&out.join(EARLIER_FILE), |file| {
        let copied = items.for_each(|line| {
            carried.insert(site_of(&Item::parse(line)?.url).to_owned());
            file.write_all(line)?;
            Ok(file.write_all(b"\n")?)
        });
        copied.map_err(io::Error::other)
    })?;

    let Publication { recipe: last, mut sites, .. } = items.log.publication.take().unwrap_or_default();
    sites.retain(|name, _| {
        carried.contains(name) && last.as_ref().is_some_and(|last| recipe.covers(last, name))
    });
    for site in sites.values_mut() {
        (site.mark, site.mark_before, site.keeps_earlier) = (None, None, true);
        site.releases.clear();
    }
    recipe.first_site = last.filter(|_| !sites.is_empty()).and_then(|last| last.first_site);
    let emptied = carried.len() - sites.len();
    store(out, &Publication { recipe: Some(recipe), sites, ..Publication::default() })?;
    Ok(emptied)
}

/// The [`Recipe::first_site`] that gives new rows the ids of those from before `--fresh`. Blocks.
pub(crate) fn first_site(out: &Path) -> Option<String> {
    let publication = Publication::open(out).ok()??;
    publication.recipe?.first_site.filter(|_| publication.sites.values().any(|site| site.keeps_earlier))
}

/// Prepares the publication for a run with rules, and returns it. `is_new`: the output has no item yet. Blocks.
pub(crate) fn begin(out: &Path, is_new: bool) -> anyhow::Result<Publication> {
    let stored = Publication::open(out)?.unwrap_or_default();
    if !is_new {
        return Ok(stored);
    }

    // Any other site is left over from a crawl whose files the user has deleted.
    let mut first = Publication { recipe: stored.recipe, sites: stored.sites, ..Publication::default() };
    first.sites.retain(|_, site| site.mark.is_none());
    store(out, &first)?;
    Ok(first)
}
