//! Checks a built site on disk, as a static web server would serve it.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    ffi::OsStr,
    fs::{self, File},
    io::Read as _,
    os::unix::{ffi::OsStrExt as _, fs::MetadataExt as _},
    path::{Path, PathBuf},
};

use anyhow::{Context as _, ensure};
use dolomedes_document::scan::Syntax;
use dolomedes_document::url::AsWritten as _;
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, percent_encode};
use rayon::prelude::*;
use url::{Position, Url};

use super::{
    Fault, Findings, MAX_REFRESHES, Report, Silenced, Target, Verdict, anchor_names, fault, fetched::Checker,
    missing_anchor, not_requested, places::Places, web_target,
};
use crate::{Index, Progress, text::Text};

/// The address of a site whose own is not known. RFC 2606 reserves the name.
pub const NO_ADDRESS: &str = "https://site.invalid/";
const INDEXES: [&str; 2] = ["index.html", "index.htm"];
const MAX_FILE_BYTES: u64 = 256 << 20;
const MAX_PAGES: usize = 5_000_000;
/// The files whose links are in memory before they are merged.
const FILES_AT_ONCE: usize = 256;
const IN_NAMES: &AsciiSet = &CONTROLS.add(b'%').add(b'?').add(b'#').add(b'\\').add(b' ');

/// How URLs map onto files.
pub struct Layout {
    root: PathBuf,
    /// The address of `root`. It ends in a slash.
    pub base: Url,
    /// The extensions that the server adds to a path without a file.
    extensions: Vec<String>,
}

/// The links of some files.
pub struct Tree {
    layout: Layout,
    /// Each with its name for the user.
    files: Vec<(PathBuf, String)>,
    pages: u64,
    /// The files that have each link.
    links: BTreeMap<Url, Vec<usize>>,
    /// The references that lead to no web address, each with its file and lines.
    others: Vec<(Fault<'static>, usize, Vec<usize>)>,
}

fn syntax_of(path: &Path) -> Option<Syntax> {
    match path.extension()?.to_ascii_lowercase().to_str()? {
        "html" | "htm" => Some(Syntax::Html),
        "xhtml" => Some(Syntax::Xml),
        _ => None,
    }
}

/// Adds the pages at or below `path`. `above` has the directories above it, to which a symbolic link may lead back.
fn find_pages(path: &Path, above: &mut HashSet<(u64, u64)>, pages: &mut Vec<PathBuf>) -> anyhow::Result<()> {
    // The links to a dangling symbolic link are reported.
    let Ok(found) = path.metadata() else { return Ok(()) };
    if found.is_file() && syntax_of(path).is_some() {
        pages.push(path.to_owned());
    }
    ensure!(
        pages.len() <= MAX_PAGES,
        "there are over {MAX_PAGES} pages; check a part of them, with --root-dir"
    );
    let directory = (found.dev(), found.ino());
    if !found.is_dir() || !above.insert(directory) {
        return Ok(());
    }

    for entry in fs::read_dir(path).with_context(|| format!("cannot read `{}`", path.display()))? {
        let entry = entry?;
        if !entry.file_name().as_bytes().starts_with(b".") {
            find_pages(&entry.path(), above, pages)?;
        }
    }
    above.remove(&directory);
    Ok(())
}

/// A reference gets all its lines, so a second copy would repeat them all.
fn distinct_references(text: &Text) -> impl Iterator<Item = String> {
    let mut seen = HashSet::new();
    text.references().into_iter().filter(move |reference| seen.insert(reference.clone()))
}

/// Each reference's target, and its lines if it is broken as it stands.
fn targets(text: &Text) -> Vec<(Target<'static>, Vec<usize>)> {
    let (mut targets, mut broken, mut references) = (Vec::new(), Vec::new(), Vec::new());
    for reference in distinct_references(text) {
        let target = web_target(text, &reference);
        if matches!(&target, Err(Some(fault)) if fault.verdict == Verdict::Broken) {
            broken.push(target);
            references.push(reference);
        } else {
            targets.push((target, Vec::new()));
        }
    }
    if !broken.is_empty() {
        targets.extend(broken.into_iter().zip(Places::of(text).lines_of(&references)));
    }
    targets
}

impl Layout {
    /// `root` is absolute.
    pub fn new(root: PathBuf, base: Option<Url>, extensions: Vec<String>) -> anyhow::Result<Self> {
        let mut base = base.map_or_else(|| Url::parse(NO_ADDRESS), Ok)?;
        base.set_path(&format!("{}/", base.path().trim_end_matches('/')));
        base.set_query(None);
        base.set_fragment(None);
        Ok(Self { root, base, extensions })
    }

    fn url_of(&self, file: &Path) -> anyhow::Result<Url> {
        let below = file.strip_prefix(&self.root).with_context(|| {
            format!("`{}` is outside `{}`; pass --root-dir", file.display(), self.root.display())
        })?;
        Ok(self
            .base
            .join_as_written(&format!("./{}", percent_encode(below.as_os_str().as_bytes(), IN_NAMES)))?)
    }

    fn is_on_host(&self, url: &Url) -> bool {
        let [own, other] = [&self.base, url]
            .map(|it| it[Position::BeforeHost..Position::AfterPort].trim_start_matches("www."));
        own == other
    }

    /// The path of a URL below the site's address. `None` if it is elsewhere.
    fn below<'u>(&self, url: &'u Url) -> Option<&'u str> {
        if !self.is_on_host(url) {
            return None;
        }
        let rest = url.path().strip_prefix(self.base.path().trim_end_matches('/'))?;
        (rest.is_empty() || rest.starts_with('/')).then_some(rest)
    }

    /// A link without its query and fragment, for the user.
    fn shown<'u>(&self, url: &'u Url) -> &'u str {
        if url.as_str().starts_with(NO_ADDRESS) { url.path() } else { &url[..Position::AfterPath] }
    }

    /// The file that is served for a path, or why there is none.
    fn file_at(&self, below: &str) -> Result<PathBuf, &'static str> {
        const MISSING: &str = "there is no such file";
        let mut path = self.root.clone();
        for segment in below.split('/') {
            let name = Vec::from_iter(percent_decode_str(segment));
            if name.contains(&b'/') {
                return Err(MISSING);
            }
            path.push(OsStr::from_bytes(&name));
        }
        if path.is_file() {
            return Ok(path);
        }

        let with = |extension: &str| Some(path.with_added_extension(extension)).filter(|it| it.is_file());
        let index = INDEXES.iter().map(|name| path.join(name)).find(|it| it.is_file());
        match index.or_else(|| self.extensions.iter().find_map(|it| with(it))) {
            Some(file) => Ok(file),
            None if with("html").is_some() => {
                Err("there is no such file; if your server adds .html, pass --fallback-extensions html")
            }
            None if path.is_dir() => Err("the directory has no index.html"),
            None => Err(MISSING),
        }
    }

    fn read(&self, file: &Path) -> anyhow::Result<Text> {
        let mut bytes = Vec::new();
        File::open(file)
            .and_then(|it| it.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes))
            .with_context(|| format!("cannot read `{}`", file.display()))?;
        ensure!(
            bytes.len() as u64 <= MAX_FILE_BYTES,
            "`{}` is over 256 MiB; leave it out with --exclude",
            file.display()
        );
        Ok(Text::new(&bytes, syntax_of(file), None, &self.url_of(file)?))
    }

    /// The anchors of a page, and of those that its refresh leads to. `None` if they cannot be known.
    fn anchors(&self, mut file: PathBuf) -> anyhow::Result<Option<HashSet<String>>> {
        let mut anchors = HashSet::new();
        for _ in 0..MAX_REFRESHES {
            let Some(syntax) = syntax_of(&file) else { return Ok(None) };
            let text = self.read(&file)?;
            anchors.extend(text.anchors(syntax));
            let Some(target) = &text.refresh else { break };
            let next = text.resolve(target).ok().and_then(|url| self.file_at(self.below(&url)?).ok());
            let Some(next) = next else { return Ok(None) };
            file = next;
        }
        Ok(Some(anchors))
    }

    /// The faults of the links to one path.
    fn judge<'u>(&self, below: &str, links: &[&'u Url]) -> anyhow::Result<Vec<(&'u Url, Fault<'static>)>> {
        let file = match self.file_at(below) {
            Ok(file) => file,
            Err(cause) => {
                let missing =
                    |link: &&'u Url| (*link, fault(Verdict::Broken, self.shown(link), "missing_file", cause));
                return Ok(links.iter().map(missing).collect());
            }
        };

        let mut faults = Vec::new();
        if links.iter().any(|link| anchor_names(link).is_some())
            && let Some(anchors) = self.anchors(file)?
        {
            for link in links {
                if let Some(names) =
                    anchor_names(link).filter(|names| !names.iter().any(|it| anchors.contains(it)))
                {
                    faults.push((*link, missing_anchor(Verdict::Broken, self.shown(link), &names[0])));
                }
            }
        }
        Ok(faults)
    }
}

impl Tree {
    /// Reads the pages at or below `paths`, which are absolute, and the style sheets that they use.
    pub fn read(
        layout: Layout,
        paths: &[PathBuf],
        silenced: &Silenced,
        progress: Progress<'_>,
    ) -> anyhow::Result<Self> {
        let mut unread = Vec::new();
        for path in paths {
            find_pages(path, &mut HashSet::new(), &mut unread)?;
        }
        let mut tree =
            Self { layout, files: Vec::new(), pages: 0, links: BTreeMap::new(), others: Vec::new() };
        let mut taken = HashSet::new();
        let mut links = HashMap::<Url, Vec<usize>>::new();
        let here = std::env::current_dir().unwrap_or_default();
        while !unread.is_empty() {
            let mut files = Vec::new();
            for file in unread.drain(unread.len().saturating_sub(FILES_AT_ONCE)..) {
                let url = tree.layout.url_of(&file)?;
                if !silenced.patterns.is_match_text(tree.layout.shown(&url)) && taken.insert(file.clone()) {
                    files.push(file);
                }
            }

            let read = |file: &PathBuf| anyhow::Ok(targets(&tree.layout.read(file)?));
            let all = files.par_iter().map(read).collect::<anyhow::Result<Vec<_>>>()?;
            for (file, references) in files.into_iter().zip(all) {
                let number = tree.files.len();
                for (target, lines) in references {
                    match target {
                        Ok(url) => {
                            if !links.contains_key(&url) {
                                unread.extend(tree.style_sheet(&url));
                            }
                            links.entry(url).or_default().push(number);
                        }
                        Err(found) => tree.others.extend(found.map(|fault| (fault, number, lines))),
                    }
                }
                tree.pages += u64::from(syntax_of(&file).is_some());
                progress(tree.pages);
                let name = file
                    .strip_prefix(&here)
                    .unwrap_or(&file)
                    .to_string_lossy()
                    .replace(char::is_control, " ");
                tree.files.push((file, name));
            }
        }
        tree.links = links.into_iter().collect();
        Ok(tree)
    }

    fn style_sheet(&self, url: &Url) -> Option<PathBuf> {
        self.layout.file_at(self.layout.below(url).filter(|path| path.ends_with(".css"))?).ok()
    }

    /// Whether it has read a page.
    pub fn has_pages(&self) -> bool {
        self.pages > 0
    }

    /// The links that only a request can check.
    pub fn outside_links(&self) -> Vec<Url> {
        let mut links = Vec::from_iter(
            self.links
                .keys()
                .filter(|url| self.layout.below(url).is_none() && !url.as_str().starts_with(NO_ADDRESS))
                .cloned(),
        );
        for link in &mut links {
            link.set_fragment(None);
        }
        links.dedup();
        links
    }

    /// `outside` is the crawl of the [outside links](Self::outside_links).
    pub fn check<'i>(
        &'i self,
        outside: Option<&'i Index>,
        silenced: &'i Silenced,
    ) -> anyhow::Result<Findings<'i>> {
        let checker = outside.map(|index| Checker::new(index, silenced)).transpose()?;
        let mut faults = HashMap::new();
        let mut by_path = BTreeMap::<&str, Vec<&Url>>::new();
        for link in self.links.keys() {
            let found = match (self.layout.below(link), &checker) {
                (Some(path), _) => {
                    by_path.entry(path).or_default().push(link);
                    continue;
                }
                (None, Some(checker)) if !link.as_str().starts_with(NO_ADDRESS) => checker.judge(link),
                _ if self.layout.is_on_host(link) => Some(fault(
                    Verdict::Unverified,
                    self.layout.shown(link),
                    "skipped",
                    "it is outside --base-url",
                )),
                _ => Some(not_requested(link)),
            };
            faults.extend(found.map(|fault| (link, fault)));
        }
        let judged = by_path.par_iter().map(|(path, links)| self.layout.judge(path, links));
        faults.extend(judged.collect::<anyhow::Result<Vec<_>>>()?.into_iter().flatten());

        let mut report = Report::default();
        let mut with_faults = HashSet::new();
        for (link, fault) in &faults {
            let files = &self.links[*link];
            report.add(fault.clone()).pages.extend(files.iter().map(|file| &*self.files[*file].1));
            if fault.verdict != Verdict::Skipped {
                with_faults.extend(files.iter().copied());
            }
        }
        for (fault, file, lines) in &self.others {
            let name = &self.files[*file].1;
            let link = report.add(fault.clone());
            link.pages.insert(name);
            if !lines.is_empty() {
                link.lines.entry(name).or_default().extend(lines);
            }
        }

        // Few links are faulty, so only their files are read again for the lines.
        let locate = |file: &usize| {
            let (path, name) = &self.files[*file];
            let text = self.layout.read(path)?;
            let (mut found, mut references) = (Vec::new(), Vec::new());
            for reference in distinct_references(&text) {
                let fault = text.resolve(&reference).ok().and_then(|url| faults.get(&url));
                if let Some(fault) = fault.filter(|fault| fault.verdict != Verdict::Skipped) {
                    found.push(fault);
                    references.push(reference);
                }
            }
            let lines = Places::of(&text).lines_of(&references);
            anyhow::Ok(Vec::from_iter(
                found.into_iter().zip(lines).map(|(fault, lines)| (fault, name, lines)),
            ))
        };
        for (fault, name, lines) in
            with_faults.par_iter().map(locate).collect::<anyhow::Result<Vec<_>>>()?.into_iter().flatten()
        {
            report.add(fault.clone()).lines.entry(name).or_default().extend(lines);
        }
        Ok(report.finish(self.pages, self.links.len(), silenced))
    }
}
