//! What a site allows its content to be used for. A core.
//!
//! Sources: the IETF's draft-ietf-aipref-vocab and -attach, Content Signals, the W3C's TDM Reservation Protocol, and `noai`.

mod embedded;

use std::sync::LazyLock;

use http::HeaderMap;
use regex::bytes::Regex;
use serde::{Deserialize, Serialize};

use crate::scan::{
    self, CharsetHints, ContentType, DocumentKind, Syntax,
    element::{Element, ElementSet},
    robots_meta,
    tokenizer::Tokenizer,
};

/// What content is collected for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Purpose {
    /// A search index
    Search,
    /// The input of a model, as in retrieval-augmented generation
    AiInput,
    /// Training a model
    AiTrain,
    /// Other text and data mining
    Tdm,
}

/// Whether each use is allowed. `None` means that the site does not say.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Usage {
    #[serde(skip_serializing_if = "Option::is_none")]
    search: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ai_input: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ai_train: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ai_images: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    tdm: Option<bool>,
}

/// Of two statements, the stricter one counts.
fn combine(known: &mut Option<bool>, other: Option<bool>) {
    *known = known.iter().copied().chain(other).min();
}

impl Usage {
    /// Reads the value of `Content-Usage` or `Content-Signal`, such as `search=y, train-ai=n`. Sites mix their vocabularies.
    pub fn parse(statement: &str) -> Self {
        let mut usage = Self::default();
        for member in statement.to_ascii_lowercase().split([',', ';']) {
            let Some((category, answer)) = member.split_once('=') else { continue };
            let is_allowed = match answer.trim().trim_matches('"') {
                "y" | "yes" => true,
                "n" | "no" => false,
                _ => continue,
            };
            let known = match category.trim() {
                "search" => &mut usage.search,
                "ai-input" | "ai-use" => &mut usage.ai_input,
                "ai-train" | "train-ai" | "train-genai" => &mut usage.ai_train,
                _ => continue,
            };
            combine(known, Some(is_allowed));
        }
        usage
    }

    /// Takes a value of `tdm-reservation`. Unlike other statements, it replaces an earlier one.
    pub fn set_tdm_reservation(&mut self, value: &str) {
        match value.trim() {
            "0" => self.tdm = Some(true),
            "1" => self.tdm = Some(false),
            _ => {}
        }
    }

    /// Whether the site says that it does not reserve text and data mining.
    pub fn allows_mining(&self) -> bool {
        self.tdm == Some(true)
    }

    /// Whether the site says nothing.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Adds another statement.
    pub fn add(&mut self, other: Self) {
        combine(&mut self.search, other.search);
        combine(&mut self.ai_input, other.ai_input);
        combine(&mut self.ai_train, other.ai_train);
        combine(&mut self.ai_images, other.ai_images);
        combine(&mut self.tdm, other.tdm);
    }

    /// Whether content must not be used for one of the purposes. `has_images`: it is an image, or is stored with its images.
    pub fn reserves(&self, purposes: &[Purpose], has_images: bool) -> bool {
        let forbids_models = self.tdm == Some(false) || has_images && self.ai_images == Some(false);
        purposes.iter().any(|purpose| match purpose {
            Purpose::Search => self.search == Some(false),
            Purpose::AiInput => forbids_models || self.ai_input == Some(false),
            Purpose::AiTrain => forbids_models || self.ai_train == Some(false),
            Purpose::Tdm => self.tdm == Some(false),
        })
    }

    /// Adds what the headers of a response, and the metadata of its page or file, say to the crawler with the product token `agent`.
    pub fn add_response(&mut self, headers: &HeaderMap, body: &[u8], agent: &str) {
        for (name, value) in headers {
            let text = || String::from_utf8_lossy(value.as_bytes());
            match name.as_str() {
                "content-usage" | "content-signal" => self.add(Self::parse(&text())),
                "tdm-reservation" => self.set_tdm_reservation(&text()),
                "x-robots-tag" => {
                    robots_meta::for_agent(&text(), agent, |directives| self.add_directives(directives))
                }
                _ => {}
            }
        }

        if let Some(value) = embedded::reservation(body) {
            return self.set_tdm_reservation(value);
        }

        // Few pages have such an element, so the others are not parsed. The words cannot be seen in UTF-16.
        static WORDS: LazyLock<Option<Regex>> =
            LazyLock::new(|| Regex::new("(?i-u)noai|noimageai|tdm-res").ok());
        let is_wide = body.iter().take(4).any(|byte| *byte == 0);
        if !is_wide && WORDS.as_ref().is_some_and(|words| !words.is_match(body)) {
            return;
        }
        let content_type = ContentType::of(headers);
        let syntax = match DocumentKind::of(content_type.as_ref(), body) {
            DocumentKind::Html => Syntax::Html,
            DocumentKind::Xhtml => Syntax::Xml,
            _ => return,
        };
        let hints = CharsetHints {
            header: content_type.as_ref().and_then(|it| it.charset.as_deref()),
            ..CharsetHints::default()
        };
        self.add_meta(&scan::decode(body, hints).text, syntax, agent);
    }

    fn add_meta(&mut self, html: &str, syntax: Syntax, agent: &str) {
        let mut tags = Tokenizer::new(html, syntax, ElementSet::of(&[Element::Meta]), ElementSet::default());
        while tags.next_tag().is_some() {
            let value = |name| {
                tags.attributes().find(|it| it.raw_name.eq_ignore_ascii_case(name)).map(|it| it.value())
            };
            let (Some(name), Some(content)) = (value("name"), value("content")) else { continue };
            let is = |wanted: &str| name.trim().eq_ignore_ascii_case(wanted);
            if is("tdm-reservation") {
                self.set_tdm_reservation(&content);
            } else if is("robots") || is(agent) {
                self.add_directives(&content);
            }
        }
    }

    fn add_directives(&mut self, directives: &str) {
        for directive in directives.to_ascii_lowercase().split(|c: char| c == ',' || c.is_ascii_whitespace())
        {
            match directive {
                "noai" => (self.ai_input, self.ai_train) = (Some(false), Some(false)),
                "noimageai" => self.ai_images = Some(false),
                _ => {}
            }
        }
    }
}
