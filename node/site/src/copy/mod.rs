//! Brings a folder up to date with a crawl. It is safe to interrupt, and can be repeated from the crawl's output alone.

mod folder;
mod markdown;
mod names;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use anyhow::Context as _;
use dolomedes_document::url::AsWritten as _;
use dolomedes_document::{scan::rewrite, url::pattern::UrlPatterns};
use dolomedes_recrawl::copy::Guard;
use dolomedes_results::Observation;
use serde::Serialize;
use url::Url;

pub use self::folder::Folder;
use self::{
    folder::{Change, Content},
    names::Name,
};
use crate::{
    Progress,
    index::{Body, Entry, Index},
    text::Text,
};

/// The table of contents of a copy in Markdown. Its name takes the place of a URL in the journal.
const LLMS: &str = "llms.txt";

/// What a copy holds.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Form {
    /// Pages and their assets, with links between them.
    Site,
    /// The content of pages.
    Markdown,
    /// Files as they are, in one directory.
    Files,
}

/// What an update has done.
#[derive(Default, Serialize)]
pub struct Update {
    /// The files that the site has now, or had when it last answered.
    pub files: u64,
    /// Those that are new or changed.
    pub written: u64,
    /// The files of pages that the site has deleted.
    pub removed: u64,
    /// The paths that stay, although their URL has no such file any more.
    pub kept: Vec<String>,
    /// The paths that are not updated, because the user has changed them.
    pub edited: Vec<String>,
    /// The URLs that now answer with nothing, a notice, or a page in place of a file. Their files stay as they were.
    pub doubtful: Vec<String>,
    /// The URLs that robots.txt disallows.
    pub disallowed: Vec<String>,
    /// The assets of saved pages that the crawl has not come to.
    pub missing_assets: Vec<String>,
    /// The paths that cannot be written again without a download.
    #[serde(skip)]
    pub lost: Vec<String>,
    /// The path to open first.
    pub start: Option<String>,
    /// Whether the start page or most others answer with a 404 or a redirect now.
    #[serde(skip)]
    pub is_outage: bool,
}

struct Copier<'a> {
    index: &'a Index,
    folder: &'a Folder,
    /// By URL, the one whose file it has.
    owners: HashMap<&'a str, &'a str>,
    /// The gone pages that other pages still link to.
    linked: HashSet<&'a str>,
    /// Whether the site works, so that its redirects and 404s are believed.
    is_sound: bool,
    /// The assets for which the crawl has no final answer.
    unfetched: BTreeSet<Url>,
}

/// Writes the copy. Files are removed only if the crawl `is_complete`.
pub fn update(
    index: &Index,
    folder: &mut Folder,
    is_complete: bool,
    excluded: &UrlPatterns,
    progress: Progress<'_>,
) -> anyhow::Result<Update> {
    let (pages, owners) = choose(index, folder)?;
    let has_live_seed = index.entries.values().any(|entry| entry.is_seed && entry.is_live());
    let guard =
        Guard::new(has_live_seed, pages.iter().map(|(entry, body)| (entry.observation, body.is_page)));
    let mut copier = Copier {
        index,
        is_sound: guard.is_sound(),
        folder,
        owners,
        linked: HashSet::new(),
        unfetched: BTreeSet::new(),
    };
    let mut update = Update { is_outage: guard.is_outage(), ..Update::default() };
    let mut contents = String::new();
    let mut gone = Vec::new();
    for (entry, body) in pages {
        let Some(path) = copier.path(entry) else { continue };
        if entry.is_gone() || entry.redirect_to.is_some() {
            gone.push((entry, body, path));
            continue;
        }
        update.write(folder, &entry.url, path, &copier.content(body, path)?)?;
        contents += &entry_in_contents(body, path);
        progress(update.files);
    }

    let wanted = copier.unfetched.iter().filter(|url| !excluded.is_match_text(url.as_str()));
    update.missing_assets = wanted.map(dolomedes_document::url::action::without_tokens).collect();

    let may_remove = is_complete
        && !index.entries.values().any(|entry| entry.is_doubtful)
        && guard.is_sound()
        && folder.form != Form::Files;
    for (entry, body, path) in gone {
        if may_remove
            && (entry.is_gone() || copier.has_moved(entry, body))
            && !copier.linked.contains(&*entry.url)
        {
            folder.remove(&entry.url).with_context(|| format!("cannot remove `{path}`"))?;
            update.removed += 1;
        } else {
            update.kept.push(path.to_owned());
            contents += &entry_in_contents(body, path);
        }
    }

    for entry in index.entries.values().filter(|entry| entry.is_reserved()) {
        if folder.has_own(&entry.url)? {
            folder.remove(&entry.url).with_context(|| format!("cannot remove the copy of {}", entry.url))?;
            update.removed += 1;
        }
    }

    let start = index.start.as_ref().and_then(|url| index.chain(url).next());
    update.start = start.and_then(|entry| copier.path(entry)).map(str::to_owned);
    if let Some(path) = folder.paths.get(LLMS)
        && let Some(start) = start
    {
        let title = start.body.as_ref().and_then(|body| body.title.as_ref()).unwrap_or(&start.url);
        let text = format!(
            "# {}\n\n> The pages of <{}> as Markdown.\n\n## Pages\n\n{contents}",
            markdown::escape(title),
            start.url
        );
        update.write(folder, LLMS, path, &Content::Bytes(text.into()))?;
        update.start = Some(path.clone());
    }
    update.doubtful =
        index.entries.values().filter(|entry| entry.is_doubtful).map(|entry| entry.url.clone()).collect();
    let disallowed = index.entries.values().filter(|entry| entry.error.as_deref() == Some("robots"));
    update.disallowed = disallowed.map(|entry| entry.url.clone()).collect();

    folder.sync()?;
    let needed =
        HashSet::from_iter(index.entries.values().filter_map(|entry| entry.body.as_ref()?.file.as_deref()));
    index.bodies.pack(is_complete.then_some(&needed)).context("cannot compress the stored bodies")?;
    Ok(update)
}

fn entry_in_contents(body: &Body, path: &str) -> String {
    // The format's reference parser ends a link's text at any `]`, also an escaped one.
    let title = body.title.as_deref().unwrap_or(path).replace('[', "(").replace(']', ")");
    format!("- [{}]({})\n", markdown::escape(&title), names::link(LLMS, path))
}

type Chosen<'a> = (Vec<(&'a Entry, &'a Body)>, HashMap<&'a str, &'a str>);

/// Names the pages that get a file. `/` and `/index.html` share one if they have the same body.
fn choose<'a>(index: &'a Index, folder: &mut Folder) -> anyhow::Result<Chosen<'a>> {
    let (mut pages, mut owners) = Chosen::default();
    let mut names = Vec::new();
    let mut firsts = BTreeMap::new();
    for entry in index.entries.values() {
        let Some(body) = &entry.body else { continue };
        if entry.is_absent() && !folder.has_own(&entry.url)? {
            continue;
        }
        let url = Url::parse_as_written(&entry.url)?;
        let name = match folder.form {
            Form::Site => Name::of(&url, index.start.as_ref(), body.extension()),
            Form::Markdown => Name::of(&url, index.start.as_ref(), "md"),
            Form::Files => {
                let in_url = percent_encoding::percent_decode_str(url.path()).decode_utf8_lossy();
                let own = body
                    .file_name
                    .as_deref()
                    .unwrap_or(&in_url)
                    .rsplit(['/', '\\'])
                    .find(|it| !it.is_empty());
                Name::file(own.unwrap_or_default(), None, body.extension())
            }
        };

        let mut owner = entry.url.as_str();
        if !entry.is_gone() && entry.redirect_to.is_none() {
            let first =
                *firsts.entry((name.directories.join("/"), name.with(""), &body.digest)).or_insert(owner);
            if !folder.paths.contains_key(owner) {
                owner = first;
            }
        }
        owners.insert(&entry.url, owner);
        if owner == entry.url {
            pages.push((entry, body));
            names.push((owner, name));
        }
    }
    if folder.form == Form::Markdown {
        names.push((LLMS, Name::file(LLMS, None, "txt")));
    }
    folder.assign(names);
    Ok((pages, owners))
}

impl Update {
    fn write(&mut self, folder: &Folder, url: &str, path: &str, content: &Content) -> anyhow::Result<()> {
        self.files += 1;
        match folder.write(url, path, content).with_context(|| format!("cannot write `{path}`"))? {
            Change::Written => self.written += 1,
            Change::Same => {}
            Change::Lost => self.lost.push(path.to_owned()),
            Change::Edited => self.edited.push(path.to_owned()),
        }
        Ok(())
    }
}

impl<'a> Copier<'a> {
    fn path(&self, entry: &Entry) -> Option<&'a str> {
        self.folder.paths.get(*self.owners.get(&*entry.url)?).map(String::as_str)
    }

    /// Whether the copy has the page under its new address.
    fn has_moved(&self, entry: &Entry, body: &Body) -> bool {
        let target = self
            .index
            .chain(&body.url)
            .last()
            .filter(|it| it.is_live() && self.path(it).is_some() && self.path(it) != self.path(entry));
        entry.observation == Observation::Moved
            && target.and_then(|it| it.body.as_ref()).is_some_and(|it| it.title == body.title)
    }

    /// The relative link from the file at `from`, if the copy has the target.
    fn link(&mut self, from: &str, target: &Url) -> Option<String> {
        let mut found = None;
        for entry in self.index.chain(target) {
            let Some(path) = self.path(entry) else { continue };
            found = Some(path);
            if entry.is_gone() {
                self.linked.insert(&entry.url);
            }
            // Any other redirect may lead to a login or to the notice of an outage.
            if !self.is_sound && entry.observation != Observation::Moved {
                break;
            }
        }
        Some(names::link(from, found?) + &target[url::Position::AfterQuery..])
    }

    fn note_unfetched(&mut self, text: &Text) {
        for reference in text.assets() {
            let Ok(mut url) = text.resolve(&reference) else { continue };
            url.set_fragment(None);
            let last = self.index.chain(&url).last();
            if matches!(url.scheme(), "http" | "https")
                && last.is_none_or(|it| it.redirect_to.is_some() && it.error.is_none())
            {
                self.unfetched.insert(url);
            }
        }
    }

    fn content(&mut self, body: &Body, path: &str) -> anyhow::Result<Content> {
        let Some(file) = &body.file else {
            let text = self.index.content(body)?;
            let text =
                markdown::rewrite(&text, &mut |target| self.link(path, &Url::parse_as_written(target).ok()?));
            return Ok(Content::Bytes(text.into()));
        };
        let text = if self.folder.form == Form::Site { Text::read(self.index, body)? } else { None };
        let Some(text) = text else {
            if let Some(loose) = self.index.bodies.loose(file) {
                return Ok(Content::File(loose));
            }
            let bytes = self.index.bodies.read(file);
            return Ok(Content::Bytes(
                bytes.context("a stored body is damaged; pass --fresh to start over")?,
            ));
        };
        self.note_unfetched(&text);

        let mut relink = |reference: &str| {
            if reference.is_empty() || reference.starts_with('#') || reference.starts_with("data:") {
                return None;
            }
            let target =
                text.resolve(reference).ok().filter(|url| matches!(url.scheme(), "http" | "https"))?;
            Some(self.link(path, &target).unwrap_or_else(|| target.into()))
        };
        let mut rewritten = match text.syntax {
            Some(syntax) => rewrite::page(&text.decoded.text, syntax, &mut relink),
            None => rewrite::style_sheet(&text.decoded.text, &mut relink),
        };
        // A file has no header to name its encoding, and this mark overrides what the text declares.
        if !rewritten.is_ascii() {
            rewritten.insert(0, '\u{feff}');
        }
        Ok(Content::Bytes(rewritten.into()))
    }
}
