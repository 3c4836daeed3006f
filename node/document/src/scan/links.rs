//! Extracts a page's links and metadata in one pass. Links are returned as written; [`super::resolve`] makes them
//! absolute. The caller decides which to follow.

use std::borrow::Cow;

use super::{
    MetaRobots, action_links,
    char_ref::{self, Context},
    element::{Element, ElementSet, key},
    refresh, srcset,
    tokenizer::{Attribute, Syntax, Tag, Tokenizer},
};

/// The default limit on links per page.
pub const MAX_LINKS: usize = 20_000;
/// The maximum length of an attribute value in bytes. A longer one is ignored and flagged.
pub const MAX_VALUE: usize = 64 * 1024;
/// The maximum length of a decoded title in bytes.
pub const MAX_TITLE: usize = 1024;
const MAX_RAW_TITLE: usize = 8 * MAX_TITLE;

/// Options for [`scan`].
#[derive(Clone, Copy, Debug)]
pub struct ScanOptions<'o> {
    /// HTML or XHTML.
    pub syntax: Syntax,
    /// Whether images, media, scripts, style sheets and the like are wanted too.
    pub assets: bool,
    /// The product token that a `<meta name>` can use instead of `robots`. Case-insensitive.
    pub agent: &'o str,
    /// Links kept; further ones are only counted.
    pub max_links: usize,
}

impl Default for ScanOptions<'_> {
    fn default() -> Self {
        ScanOptions { syntax: Syntax::Html, assets: false, agent: "dolomedes", max_links: MAX_LINKS }
    }
}

/// What kind of element or relation a link came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum LinkKind {
    /// `a href`
    Anchor,
    /// `area href`
    Area,
    /// `iframe src`, `frame src`
    Frame,
    /// `link rel=canonical`: the page's preferred URL
    Canonical,
    /// `link rel=alternate`: translations
    Alternate,
    /// The same with a `type` other than HTML: feeds, and forms of the page for programs
    Data,
    /// `link rel=next`
    Next,
    /// `link rel=prev`
    Prev,
    /// `link rel=amphtml`
    Amp,
    /// `link rel=stylesheet`
    Stylesheet,
    /// `link rel=icon` and its vendors' variants
    Icon,
    /// `script src`
    Script,
    /// `img src` and `srcset`, `input type=image`, `video poster`, `source srcset`
    Image,
    /// `video`, `audio`, `track` and `source src`
    Media,
    /// `object data`, `embed src`
    Object,
}

impl LinkKind {
    /// Whether it is a part of the page rather than another page.
    pub fn is_asset(self) -> bool {
        use LinkKind::*;
        matches!(self, Stylesheet | Icon | Script | Image | Media | Object)
    }
}

/// Qualifiers in a link's `rel`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rel {
    /// `nofollow`
    pub nofollow: bool,
    /// `ugc`: user-generated content
    pub ugc: bool,
    /// `sponsored`
    pub sponsored: bool,
}

impl Rel {
    fn of(value: &str) -> Rel {
        let mut rel = Rel::default();
        for token in value.split_ascii_whitespace() {
            rel.nofollow |= token.eq_ignore_ascii_case("nofollow");
            rel.ugc |= token.eq_ignore_ascii_case("ugc");
            rel.sponsored |= token.eq_ignore_ascii_case("sponsored");
        }
        rel
    }
}

/// One link as written, references decoded, surrounding white space and controls removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Link<'a> {
    /// The reference; may be empty, relative, or of any scheme.
    pub href: Cow<'a, str>,
    /// The element or relation that it came from.
    pub kind: LinkKind,
    /// Its qualifiers.
    pub rel: Rel,
}

/// A declared refresh to another URL. It counts as a redirect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refresh<'a> {
    /// Seconds to wait.
    pub delay: u32,
    /// The target, as written.
    pub href: Cow<'a, str>,
    /// Inside `noscript`: meant for clients that run no scripts.
    pub in_noscript: bool,
}

/// Caps that were hit while scanning.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Capped {
    /// Links beyond [`ScanOptions::max_links`] were dropped.
    pub links: bool,
    /// A tag had more than [`super::tokenizer::MAX_ATTRIBUTES`].
    pub attributes: bool,
    /// A value longer than [`MAX_VALUE`] was ignored.
    pub values: bool,
    /// The title was cut to [`MAX_TITLE`].
    pub title: bool,
}

/// The links and metadata of a page.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PageScan<'a> {
    /// `href` of the first `base` that has one, as written.
    pub base: Option<Cow<'a, str>>,
    /// The first title outside `svg`, white space collapsed; `None` when absent or empty.
    pub title: Option<String>,
    /// `lang` of the first `html` element that has one.
    pub lang: Option<Cow<'a, str>>,
    /// The first `link rel=canonical`, as written. It is also among the links.
    pub canonical: Option<Cow<'a, str>>,
    /// The first declared refresh, if it names a URL.
    pub refresh: Option<Refresh<'a>>,
    /// The same even if it names no URL. Its `href` is then empty.
    pub first_refresh: Option<Refresh<'a>>,
    /// Directives of meta elements for `robots` and for our agent.
    pub robots: MetaRobots,
    /// Links in document order, repeats included.
    pub links: Vec<Link<'a>>,
    /// Links seen, dropped ones included.
    pub links_seen: usize,
    /// Whether a link may ask for confirmation, name a method or fill a cart; see [`action_links::find`].
    pub may_have_actions: bool,
    /// Which caps were hit.
    pub capped: Capped,
}

const NAVIGATION: ElementSet = ElementSet::of(&[
    Element::A,
    Element::Area,
    Element::Base,
    Element::Frame,
    Element::Html,
    Element::Iframe,
    Element::Link,
    Element::Meta,
    Element::Noscript,
    Element::Svg,
    Element::Title,
]);
const ASSETS: ElementSet = ElementSet::of(&[
    Element::Audio,
    Element::Embed,
    Element::Img,
    Element::Input,
    Element::Object,
    Element::Script,
    Element::Source,
    Element::Track,
    Element::Video,
]);
const ENDS: ElementSet = ElementSet::of(&[Element::Noscript, Element::Svg]);

/// Scans a decoded page.
pub fn scan<'a>(text: &'a str, options: &ScanOptions<'_>) -> PageScan<'a> {
    let starts = if options.assets { NAVIGATION.union(ASSETS) } else { NAVIGATION };
    let mut scanner = Scanner {
        tokenizer: Tokenizer::new(text, options.syntax, starts, ENDS),
        options,
        page: PageScan::default(),
        svg_depth: 0,
        noscript_depth: 0,
        title_seen: false,
    };
    while let Some(tag) = scanner.tokenizer.next_tag() {
        scanner.tag(tag);
    }
    scanner.page.capped.attributes = scanner.tokenizer.attributes_capped();
    scanner.page
}

struct Scanner<'a, 'o> {
    tokenizer: Tokenizer<'a>,
    options: &'o ScanOptions<'o>,
    page: PageScan<'a>,
    svg_depth: u32,
    noscript_depth: u32,
    title_seen: bool,
}

impl<'a> Scanner<'a, '_> {
    fn tag(&mut self, tag: Tag) {
        if tag.is_end {
            match tag.element {
                Element::Svg => self.svg_depth = self.svg_depth.saturating_sub(1),
                _ => self.noscript_depth = self.noscript_depth.saturating_sub(1),
            }
            return;
        }
        match tag.element {
            Element::A => self.hyperlink(LinkKind::Anchor),
            Element::Area => self.hyperlink(LinkKind::Area),
            Element::Base if self.page.base.is_none() => self.page.base = self.value_of(b"href").map(strip),
            Element::Frame | Element::Iframe => self.source(b"src", LinkKind::Frame),
            Element::Html if self.page.lang.is_none() => {
                self.page.lang = self.value_of(b"lang").map(strip).filter(|lang| !lang.is_empty());
            }
            Element::Link => self.link(),
            Element::Meta => self.meta(),
            Element::Noscript => self.noscript_depth += u32::from(!tag.self_closing),
            Element::Svg => self.svg_depth += u32::from(!tag.self_closing),
            Element::Title => self.title(),
            Element::Audio | Element::Track => self.source(b"src", LinkKind::Media),
            Element::Video => {
                self.source(b"src", LinkKind::Media);
                self.source(b"poster", LinkKind::Image);
            }
            Element::Embed => self.source(b"src", LinkKind::Object),
            Element::Object => self.source(b"data", LinkKind::Object),
            Element::Script => self.source(b"src", LinkKind::Script),
            Element::Img => {
                self.source(b"src", LinkKind::Image);
                self.candidates();
            }
            Element::Source => {
                self.source(b"src", LinkKind::Media);
                self.candidates();
            }
            Element::Input
                if self.value_of(b"type").is_some_and(|kind| kind.eq_ignore_ascii_case("image")) =>
            {
                self.source(b"src", LinkKind::Image);
            }
            _ => {}
        }
    }

    /// The decoded value of the first attribute of this name, if it is not too long.
    fn value_of(&mut self, name: &[u8]) -> Option<Cow<'a, str>> {
        let attribute =
            self.tokenizer.attributes().find(|a| a.raw_name.as_bytes().eq_ignore_ascii_case(name))?;
        self.bounded(attribute)
    }

    fn bounded(&mut self, attribute: Attribute<'a>) -> Option<Cow<'a, str>> {
        if attribute.exceeds(MAX_VALUE) {
            self.page.capped.values = true;
            return None;
        }
        Some(attribute.value())
    }

    fn push(&mut self, href: Cow<'a, str>, kind: LinkKind, rel: Rel) {
        self.page.links_seen += 1;
        if self.page.links.len() < self.options.max_links {
            self.page.links.push(Link { href, kind, rel });
        } else {
            self.page.capped.links = true;
        }
    }

    fn hyperlink(&mut self, kind: LinkKind) {
        const HREF: u64 = key(b"href");
        const REL: u64 = key(b"rel");
        let (mut href, mut rel) = (None, None);
        for attribute in self.tokenizer.attributes() {
            let name = attribute.raw_name.as_bytes();
            // A link inside SVG may use `xlink:href`.
            let is_xlink = || self.svg_depth > 0 && name.eq_ignore_ascii_case(b"xlink:href");
            if name.len() == 4 && key(name) == HREF || is_xlink() {
                href = href.or(Some(attribute));
            } else if name.len() == 3 && key(name) == REL {
                rel = rel.or(Some(attribute));
            } else {
                self.page.may_have_actions |= action_links::may_mark(name);
            }
        }
        let Some(href) = href.and_then(|href| self.bounded(href)) else { return };
        self.page.may_have_actions |= action_links::is_order(self.tokenizer.rest());
        let rel = rel.and_then(|rel| self.bounded(rel)).map_or_default(|rel| Rel::of(&rel));
        self.push(strip(href), kind, rel);
    }

    fn source(&mut self, name: &[u8], kind: LinkKind) {
        if let Some(href) = self.value_of(name).map(strip).filter(|href| !href.is_empty()) {
            self.push(href, kind, Rel::default());
        }
    }

    fn candidates(&mut self) {
        match self.value_of(b"srcset") {
            Some(Cow::Borrowed(set)) => {
                for url in srcset::urls(set) {
                    self.push(Cow::Borrowed(url), LinkKind::Image, Rel::default());
                }
            }
            Some(Cow::Owned(set)) => {
                for url in srcset::urls(&set) {
                    self.push(Cow::Owned(url.to_owned()), LinkKind::Image, Rel::default());
                }
            }
            None => {}
        }
    }

    fn link(&mut self) {
        let Some(rel) = self.value_of(b"rel") else { return };
        let Some(mut kind) = link_kind(&rel) else { return };
        if kind == LinkKind::Alternate && self.value_of(b"type").is_some_and(|it| is_data_type(&it)) {
            kind = LinkKind::Data;
        }
        if kind.is_asset() && !self.options.assets {
            return;
        }
        let qualifiers = Rel::of(&rel);
        let Some(href) = self.value_of(b"href").map(strip).filter(|href| !href.is_empty()) else { return };
        if kind == LinkKind::Canonical && self.page.canonical.is_none() {
            self.page.canonical = Some(href.clone());
        }
        self.push(href, kind, qualifiers);
    }

    fn meta(&mut self) {
        if let Some(name) = self.value_of(b"name") {
            let name = name.trim_matches(|c: char| c.is_ascii_whitespace());
            if name.eq_ignore_ascii_case("robots") || name.eq_ignore_ascii_case(self.options.agent) {
                let content = self.value_of(b"content").unwrap_or_default();
                self.page.robots.add_content(&content);
            }
        }
        if self.page.first_refresh.is_none()
            && self.value_of(b"http-equiv").is_some_and(|pragma| pragma.eq_ignore_ascii_case("refresh"))
            && let Some(content) = self.value_of(b"content")
        {
            let parsed = match &content {
                Cow::Borrowed(text) => {
                    refresh::parse(text).map(|(delay, url)| (delay, url.map(Cow::Borrowed)))
                }
                Cow::Owned(text) => refresh::parse(text)
                    .map(|(delay, url)| (delay, url.map(|url| Cow::Owned(url.to_owned())))),
            };
            let Some((delay, href)) = parsed else { return };
            // Only a page's first refresh counts, even if it just reloads.
            let in_noscript = self.noscript_depth > 0;
            self.page.refresh = href.map(|href| Refresh { delay, href: strip(href), in_noscript });
            self.page.first_refresh =
                self.page.refresh.clone().or(Some(Refresh { delay, href: "".into(), in_noscript }));
        }
    }

    fn title(&mut self) {
        let raw = self.tokenizer.raw_text();
        if self.title_seen || self.svg_depth > 0 {
            return;
        }
        self.title_seen = true;
        let head = cut(raw, MAX_RAW_TITLE);
        let text = char_ref::decode(head, Context::Text);
        let mut title = String::new();
        for word in text.split_ascii_whitespace() {
            if title.len() + word.len() >= MAX_TITLE {
                self.page.capped.title = true;
                if title.is_empty() {
                    title.push_str(cut(word, MAX_TITLE));
                }
                break;
            }
            if !title.is_empty() {
                title.push(' ');
            }
            title.push_str(word);
        }
        self.page.capped.title |= head.len() < raw.len();
        self.page.title = Some(title).filter(|title| !title.is_empty());
    }
}

/// Whether the `type` of a link is that of XML or JSON.
pub fn is_data_type(media_type: &str) -> bool {
    (media_type.contains("xml") || media_type.contains("json")) && !media_type.contains("html")
}

/// Classifies a `link` element. `stylesheet` takes precedence over `alternate`, since together they mean an alternative
/// style sheet.
fn link_kind(rel: &str) -> Option<LinkKind> {
    const KINDS: [(&str, LinkKind); 10] = [
        ("canonical", LinkKind::Canonical),
        ("stylesheet", LinkKind::Stylesheet),
        ("alternate", LinkKind::Alternate),
        ("next", LinkKind::Next),
        ("prev", LinkKind::Prev),
        ("amphtml", LinkKind::Amp),
        ("icon", LinkKind::Icon),
        ("apple-touch-icon", LinkKind::Icon),
        ("apple-touch-icon-precomposed", LinkKind::Icon),
        ("mask-icon", LinkKind::Icon),
    ];
    KINDS
        .iter()
        .find(|(name, _)| rel.split_ascii_whitespace().any(|token| token.eq_ignore_ascii_case(name)))
        .map(|(_, kind)| *kind)
}

/// Removes what the URL parser would remove at both ends: C0 controls and spaces.
fn strip(value: Cow<'_, str>) -> Cow<'_, str> {
    let is_strippable = |c: char| c <= ' ';
    match value {
        Cow::Borrowed(text) => Cow::Borrowed(text.trim_matches(is_strippable)),
        Cow::Owned(text) => {
            let trimmed = text.trim_matches(is_strippable);
            if trimmed.len() == text.len() { Cow::Owned(text) } else { Cow::Owned(trimmed.to_owned()) }
        }
    }
}

/// The longest prefix of at most `limit` bytes that ends between characters.
fn cut(text: &str, limit: usize) -> &str {
    &text[..text.floor_char_boundary(limit)]
}
