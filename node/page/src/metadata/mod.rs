//! What a page says about itself in its declared data and its byline, and the language of its text.

mod authors;
mod byline;
mod credits;

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::Value;

pub(crate) use self::credits::Credits;
use super::{
    content::{self, SAMPLE},
    declared::{self, Found, Source, Subject},
    document::{Document, Format},
    shown::without_site,
    typed::KINDS,
};
use crate::{problem::Problem, size::json_size};

/// Bytes of JSON-LD.
const MAX_JSON_LD: usize = 1 << 20;
/// whatlang's codes, each followed by the language's code in ISO 639-1.
const LANGUAGES: &str = "afraf akaak amham araar azeaz belbe benbn bulbg catca cescs cmnzh cymcy danda deude ellel engen epoeo estet finfi frafr \
                         gujgu hebhe hinhi hrvhr hunhu hyehy indid itait javjv jpnja kankn katka khmkm korko latla lavlv litlt malml marmr \
                         mkdmk myamy nepne nldnl nobnb orior panpa pesfa polpl porpt ronro rusru sinsi slksk slvsl snasn spaes srpsr swesv \
                         tamta telte tgltl thath tuktk turtr ukruk urdur uzbuz vievi yidyi zulzu";

/// The `metadata` of a record. docs/rules.md describes the keys.
#[derive(Clone, Debug, Default, Serialize)]
#[expect(missing_docs, reason = "they are the keys of the JSON object")]
pub struct Metadata {
    pub headline: Option<String>,
    pub description: Option<String>,
    pub author: Option<String>,
    pub published: Option<String>,
    pub modified: Option<String>,
    pub image: Option<String>,
    pub language: Option<&'static str>,
    pub opengraph: BTreeMap<String, String>,
    pub json_ld: Vec<Value>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub tags: BTreeMap<String, String>,
}

impl Metadata {
    pub fn of(document: &Document<'_>) -> Self {
        match document.format {
            Format::Html => Self::of_html(document),
            Format::Text => {
                Self { language: Self::detect_language(&document.decoded().text), ..Self::default() }
            }
            _ => Self::default(),
        }
    }

    /// The language of a text, if it is certain.
    pub fn detect_language(text: &str) -> Option<&'static str> {
        let found = whatlang::detect(&text[..text.floor_char_boundary(SAMPLE)])
            .filter(whatlang::Info::is_reliable)?;
        let code = found.lang().code();
        Some(LANGUAGES.split_ascii_whitespace().find_map(|pair| pair.strip_prefix(code)).unwrap_or(code))
    }

    fn of_html(document: &Document<'_>) -> Self {
        let graph = document.graph();
        let tags = &graph.tags;
        // A blog declares its recipe as an article too, and credits that.
        let subjects = KINDS.iter().rev().map(|kind| Subject::of(document, kind.class));
        let entities = subjects.flat_map(|it| it.entities).filter(|it| it.source() != Source::OpenGraph);
        let subject = Subject { entities: entities.collect(), is_certain: false };
        let credits = Credits::of(document, &subject);

        let declared = |name, read: fn(declared::Value<'_>) -> Option<String>| {
            subject.find(&[name], read).or_else(|| credits.page().find(&[name], read))
        };
        let previews =
            tagged(document, &["og:image", "og:image:secure_url", "og:image:url", "twitter:image"]);
        let mut images = previews.chain(declared("image", |value| value.reference()));
        let value = |found: Found<String>| found.map(|(value, _)| value);
        Self {
            headline: value(headline(document, &subject)),
            description: value(
                description(document).or_else(|| declared("description", |value| value.text())),
            ),
            author: credits.authors().map(|(names, _)| names.join(", ")),
            published: value(credits.published()),
            modified: value(credits.modified()),
            image: images.find_map(|(reference, _)| document.address().resolve(&reference)).map(String::from),
            language: undetectable(graph.language)
                .or_else(|| Self::detect_language(content::sample(document))),
            opengraph: tags
                .iter()
                .filter_map(|(name, value)| Some((name.strip_prefix("og:")?.to_owned(), value.clone())))
                .collect(),
            json_ld: json_ld(document),
            tags: tags
                .iter()
                // Frameworks keep a session's token in such a tag.
                .filter(|(name, _)| {
                    !name.starts_with("og:")
                        && !["csrf", "xsrf", "token", "nonce"].iter().any(|it| name.contains(it))
                })
                .map(|(name, value)| (name.clone(), value.clone()))
                .collect(),
        }
    }
}

/// The values of these tags, in this order.
fn tagged<'d>(document: &'d Document<'_>, names: &'d [&str]) -> impl Iterator<Item = (String, Source)> {
    names.iter().filter_map(|name| {
        let is_open_graph = name.starts_with("og:") || name.starts_with("article:");
        Some((
            document.graph().tags.get(*name)?.clone(),
            if is_open_graph { Source::OpenGraph } else { Source::Meta },
        ))
    })
}

pub(crate) fn description(document: &Document<'_>) -> Found<String> {
    tagged(document, &["description", "og:description", "twitter:description", "dc.description"]).next()
}

/// What the page is called, without the site's name: its declared headline, or else its heading or title.
pub(crate) fn headline(document: &Document<'_>, subject: &Subject<'_>) -> Found<String> {
    let graph = document.graph();
    let declared = subject.entities.iter().find_map(|entity| Some((entity.name()?, entity.source())));
    let heading = document.heading().map(|heading| (heading.text.clone(), Source::Page));
    let title = || graph.titles().next().map(|title| (title.to_owned(), Source::Meta));
    let (text, source) = declared.or(heading.clone()).or_else(title)?;

    // A label in front that the title of a shared link leaves out is a kicker.
    let shared = graph.tags.get("og:title").map(|title| without_site(title, &graph.site_names, true));
    if let Some(shared) = shared
        && text.strip_suffix(shared).is_some_and(|kicker| kicker.ends_with(": ") || kicker.ends_with(" - "))
    {
        return Some((shared.to_owned(), Source::OpenGraph));
    }

    // What follows the heading after a separator is a section or the site.
    let rest = heading.as_ref().and_then(|(heading, _)| text.strip_prefix(heading.as_str()));
    if rest.is_some_and(|rest| rest.starts_with(" | ") || rest.starts_with(" - ")) {
        return heading;
    }
    Some((without_site(&text, &graph.site_names, false).to_owned(), source))
        .filter(|(text, _)| !text.is_empty())
}

/// The declared language, if the detector does not know it and so would name a related one.
fn undetectable(declared: &str) -> Option<&'static str> {
    const CODES: &str = "aa ab an as av ay ba bi bm bo br bs ce ch co cv dv dz ee eu ff fj fo fy ga gd gl gn gv ha ht ia ig is iu kg ki kk \
                         kl ks ku kv kw ky lb lg li ln lo lu mg mh mi mn ms mt nd nn nr nv ny oc om os ps qu rm rn rw sa sc sd se sg sm \
                         so sq ss st su sw tg ti tn to ts tt ty ug ve wa wo xh yo za";
    let language = declared.split(['-', '_']).next()?.trim();
    CODES.split_ascii_whitespace().find(|code| code.eq_ignore_ascii_case(language))
}

fn json_ld(document: &Document<'_>) -> Vec<Value> {
    let graph = document.graph();
    if let Some(limit) = &graph.json_ld_limit {
        document.note(&format!("metadata: the JSON-LD was left out: {limit}"));
    }
    if let Some(error) = graph.json_ld_error {
        document.note_as(Problem::Markup, &format!("metadata: in JSON-LD: {error}"));
    }

    let mut blocks = Vec::new();
    let mut room = MAX_JSON_LD;
    for block in &graph.json_ld {
        match room.checked_sub(json_size(block)) {
            Some(left) => {
                room = left;
                blocks.push((*block).clone());
            }
            None => document.note("metadata: the JSON-LD exceeds 1 MiB; a part was left out"),
        }
    }
    blocks
}
