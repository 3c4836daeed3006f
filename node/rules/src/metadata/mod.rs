//! What a page says about itself in `meta` tags, OpenGraph, JSON-LD and its byline, and the language of its text.

mod byline;

use std::collections::BTreeMap;

use dolomedes_document::scan::char_ref;
use serde::Serialize;
use serde_json::Value;

use self::byline::Bylines;
use super::{
    Problem,
    content::{self, SAMPLE, tag},
    convert,
    document::{Document, Format, Node},
    html::attribute,
    output::json_size,
    select::{json_ld_blocks, json_ld_of_type},
    values::collapse_whitespace,
};

/// Bytes of a text value, `meta` tags that are read, and bytes of JSON-LD.
const MAX_TEXT: usize = 4 << 10;
const MAX_TAGS: usize = 256;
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
    pub(super) fn of(document: &Document<'_>) -> Self {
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
        let tags = meta_tags(document);
        let tag = |names: &'static [&str]| names.iter().filter_map(|name| tags.get(*name).cloned());
        let blocks = json_ld(document);
        let subjects = subjects(&blocks);
        let member = |key: &'static str| subjects.iter().filter_map(move |subject| subject.get(key));
        let texts = |key| member(key).filter_map(Value::as_str).filter_map(clean);
        let date = |key, names| texts(key).chain(tag(names)).find_map(|text| convert::date(&text));
        let is_name = |name: &String| !name.starts_with("http");
        let images = member("image").flat_map(|image| names(image, &["url", "contentUrl"], &blocks));
        let authors = member("author").map(|author| {
            names(author, &["name"], &blocks).into_iter().filter(is_name).collect::<Vec<_>>().join(", ")
        });
        let stated_authors = authors
            .filter_map(|names| clean(&names))
            .chain(tag(&[
                "author",
                "article:author",
                "dc.creator",
                "citation_author",
                "parsely-author",
                "sailthru.author",
                "byl",
            ]))
            .filter(is_name);
        let declared =
            document.html().tree.root().children().find_map(|node| attribute(node.value(), "lang"));
        let declared = declared.unwrap_or_default();
        let bylines = Bylines::read(document.html(), convert::Locale::parse(declared).ok());
        Self {
            description: tag(&["description", "og:description", "twitter:description", "dc.description"])
                .chain(texts("description"))
                .next(),
            author: author(stated_authors, tags.get("og:site_name"), bylines.author()),
            published: date(
                "datePublished",
                &[
                    "article:published_time",
                    "datepublished",
                    "dc.date.issued",
                    "dcterms.issued",
                    "citation_publication_date",
                    "pubdate",
                    "dc.date",
                    "date",
                    "og:published_time",
                    "og:article:published_time",
                    "dcterms.created",
                    "dcterms.date",
                    "publishdate",
                    "publish-date",
                    "publish_date",
                    "parsely-pub-date",
                    "sailthru.date",
                ],
            )
            .or_else(|| bylines.published(true))
            .or_else(|| date_in_path(document.page.url.path()))
            .or_else(|| bylines.published(false)),
            modified: date(
                "dateModified",
                &[
                    "article:modified_time",
                    "og:updated_time",
                    "datemodified",
                    "dcterms.modified",
                    "last-modified",
                ],
            )
            .or_else(|| bylines.modified.clone()),
            image: tag(&["og:image", "og:image:secure_url", "og:image:url", "twitter:image"])
                .chain(images)
                .find_map(|reference| {
                    document
                        .resolve(&reference)
                        .ok()
                        .filter(|url| matches!(url.scheme(), "http" | "https"))
                        .map(String::from)
                }),
            language: undetectable(declared).or_else(|| Self::detect_language(content::sample(document))),
            opengraph: tags
                .iter()
                .filter_map(|(name, value)| Some((name.strip_prefix("og:")?.to_owned(), value.clone())))
                .collect(),
            json_ld: blocks.iter().copied().cloned().collect(),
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

/// The first stated author, unless that is only the site or an account and the page shows a person.
fn author(
    stated: impl Iterator<Item = String>,
    site: Option<&String>,
    shown: Option<String>,
) -> Option<String> {
    let stated: Vec<String> = stated.map(|name| byline::without_by(&name).to_owned()).collect();
    let is_site = |name: &str| site.is_some_and(|site| site.to_lowercase().contains(&name.to_lowercase()));
    let is_person = |name: &&String| name.contains(' ') && !is_site(name);
    let person = stated.iter().chain(&shown).find(is_person);
    person.or(stated.first()).or(shown.as_ref()).filter(|name| !name.is_empty()).cloned()
}

/// The declared language, if the detector does not know it and so would name a related one.
fn undetectable(declared: &str) -> Option<&'static str> {
    const CODES: &str = "aa ab an as av ay ba bi bm bo br bs ce ch co cv dv dz ee eu ff fj fo fy ga gd gl gn gv ha ht ia ig is iu kg ki kk \
                         kl ks ku kv kw ky lb lg li ln lo lu mg mh mi mn ms mt nd nn nr nv ny oc om os ps qu rm rn rw sa sc sd se sg sm \
                         so sq ss st su sw tg ti tn to ts tt ty ug ve wa wo xh yo za";
    let language = declared.split(['-', '_']).next()?.trim();
    CODES.split_ascii_whitespace().find(|code| code.eq_ignore_ascii_case(language))
}

/// The date in a path such as `/2026/05/03/title`.
fn date_in_path(path: &str) -> Option<String> {
    let parts: Vec<&str> = path.split(['/', '-']).collect();
    parts.windows(3).find_map(|parts| {
        let is_date =
            parts.iter().map(|part| part.len()).eq([4, 2, 2]) && ("1990".."2100").contains(&parts[0]);
        let date = is_date.then(|| chrono::NaiveDate::parse_from_str(&parts.join("-"), "%F").ok())??;
        Some(date.to_string())
    })
}

fn clean(text: &str) -> Option<String> {
    // Templates escape text for HTML even in JSON-LD.
    let text = char_ref::decode(&text[..text.floor_char_boundary(MAX_TEXT)], char_ref::Context::Attribute);
    Some(collapse_whitespace(&text)).filter(|text| !text.is_empty())
}

/// The first value of each name. Microdata counts only in the head, since the body may describe other things.
fn meta_tags(document: &Document<'_>) -> BTreeMap<String, String> {
    let mut tags = BTreeMap::new();
    for node in document.html().tree.nodes().filter(|node| tag(node.value()) == "meta") {
        let in_head = node.parent().is_some_and(|parent| tag(parent.value()) == "head");
        let names = ["property", "name"]
            .into_iter()
            .chain(in_head.then_some("itemprop"))
            .filter_map(|key| attribute(node.value(), key));
        for name in names.filter(|name| name.len() <= 64) {
            if let Some(value) =
                attribute(node.value(), "content").and_then(clean).filter(|_| tags.len() < MAX_TAGS)
            {
                tags.entry(name.trim().to_ascii_lowercase()).or_insert(value);
            }
        }
    }
    tags
}

fn json_ld<'a>(document: &Document<'a>) -> Vec<&'a Value> {
    let (mut blocks, error) = json_ld_blocks(document, &Node::Html(document.html().tree.root()))
        .inspect_err(|limit| document.note(&format!("metadata: the JSON-LD was left out: {limit}")))
        .unwrap_or_default();
    error
        .into_iter()
        .for_each(|error| document.note_as(Problem::Markup, &format!("metadata: in JSON-LD: {error}")));
    let (count, mut room) = (blocks.len(), MAX_JSON_LD);
    blocks.retain(|block| room.checked_sub(json_size(block)).map(|left| room = left).is_some());
    if blocks.len() < count {
        document.note("metadata: the JSON-LD exceeds 1 MiB; a part was left out");
    }
    blocks
}

/// The objects that describe the page itself, the most specific first. Several of a kind are a list of other pages.
fn subjects<'a>(blocks: &[&'a Value]) -> Vec<&'a Value> {
    let is_work =
        |name: &str| ["Article", "Posting", "Recipe", "Report"].iter().any(|end| name.ends_with(end));
    let kinds: [&dyn Fn(&str) -> bool; 3] =
        [&is_work, &|name| name == "Product", &|name| name.ends_with("Page")];
    let title = |value: &Value| value.get("headline").or(value.get("name")).cloned();
    let is_one = |found: &Vec<&Value>| found.windows(2).all(|pair| title(pair[0]) == title(pair[1]));
    kinds
        .into_iter()
        .map(|kind| json_ld_of_type(blocks, kind, false))
        .filter(is_one)
        .flatten()
        .take(8)
        .collect()
}

/// The strings that a member stands for: itself, its elements, or one of `keys` in the objects that it holds or refers to.
fn names(member: &Value, keys: &[&str], blocks: &[&Value]) -> Vec<String> {
    const MAX_NAMES: usize = 32;
    let in_object = |object: &Value| keys.iter().find_map(|key| object.get(key)?.as_str().and_then(clean));
    let referred = |value: &Value| {
        let id = value.get("@id")?;
        json_ld_of_type(blocks, |_| true, false)
            .into_iter()
            .filter(|object| object.get("@id") == Some(id))
            .find_map(in_object)
    };
    let values = member.as_array().map_or(std::slice::from_ref(member), Vec::as_slice).iter().take(MAX_NAMES);
    values
        .filter_map(|value| {
            value.as_str().and_then(clean).or_else(|| in_object(value)).or_else(|| referred(value))
        })
        .collect()
}
