//! Requests that rules build: what distinguishes one from a plain link, and how `follow`, `paginate` and `start` make them.

mod controls;
pub(super) mod form;
pub(super) mod paginate;
mod parameter;
pub(super) mod plan;
pub(super) mod start;
pub(super) mod values;
mod wire;

use dolomedes_document::url::AsWritten as _;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use url::{Url, form_urlencoded};
use xxhash_rust::xxh3::xxh3_128;

use self::paginate::Paging;
use crate::{Data, secrets};

/// The limits keep a request within a frontier message.
pub(super) const MAX_BODY: usize = 32 << 10;
/// Of a submitted form, whose hidden state is compressed there.
pub(super) const MAX_FORM_BODY: usize = 2 << 20;
pub(super) const MAX_CARRIED: usize = 16 << 10;
pub(super) const MAX_HEADERS: usize = 4 << 10;

/// What a request has beyond its URL. It is stored in the frontier.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Request {
    /// `None` for GET.
    #[prost(string, optional, tag = "1")]
    pub method: Option<String>,
    /// Valid names in lower case, with valid values.
    #[prost(btree_map = "string, string", tag = "2")]
    pub headers: std::collections::BTreeMap<String, String>,
    /// JSON, or an encoded form.
    #[prost(string, optional, tag = "3")]
    pub body: Option<String>,
    /// If there are any, only these rules run on the response.
    #[prost(string, repeated, tag = "4")]
    pub rules: Vec<String>,
    /// A JSON object, or empty.
    #[prost(string, tag = "5")]
    pub carried: String,
    /// What the earlier pages of a listing had.
    #[prost(message, optional, tag = "6")]
    pub paging: Option<Paging>,
    /// Set if the response is a file for an item.
    #[prost(message, optional, tag = "7")]
    pub download: Option<Download>,
    /// The hash of the POST that redirected here. Sites keep its result in the session, under one URL for all. In `start`, that
    /// of a file's row.
    #[prost(string, tag = "8")]
    pub after: String,
    /// The start of the redirects that led here, which is what a listing's next request is made from.
    #[prost(message, optional, tag = "9")]
    pub first: Option<First>,
    /// Set if a rule has built a URL that looks like an action, so that a crawl with credentials requests it all the same.
    #[prost(bool, tag = "10")]
    pub is_deliberate: bool,
    /// The URL of the page whose form it submits.
    #[prost(string, tag = "11")]
    pub form_page: String,
    /// Whether `body` is sent as `multipart/form-data`.
    #[prost(bool, tag = "12")]
    pub is_multipart: bool,
    /// How many requests in a row a function has asked to repeat, including this one.
    #[prost(uint32, tag = "13")]
    pub repeat: u32,
    /// The rule that gets its failure, or empty.
    #[prost(string, tag = "14")]
    pub errback: String,
}

/// A request before its redirects.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct First {
    #[prost(string, tag = "1")]
    url: String,
    /// The method and body, if a redirect has dropped them.
    #[prost(string, optional, tag = "2")]
    method: Option<String>,
    #[prost(string, optional, tag = "3")]
    body: Option<String>,
}

/// An item that waits for a file.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Download {
    /// Identifies the item and which of its files this is.
    #[prost(string, tag = "1")]
    pub id: String,
    /// Opaque to this crate.
    #[prost(bytes = "vec", tag = "2")]
    pub item: Vec<u8>,
}

/// A request to queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Planned {
    /// Absolute, HTTP or HTTPS, and without a fragment.
    pub url: Url,
    /// From 0 to 9, if the rule states one.
    pub priority: Option<u8>,
    /// The default for a plain link.
    pub request: Request,
    /// Whether the URL is a link that a selector found, and not one that the rule built.
    pub is_link: bool,
}

impl Planned {
    /// Whether a crawl would take both for one request.
    pub fn is_same(&self, other: &Self) -> bool {
        self.url == other.url && self.request.identity() == other.request.identity()
    }
}

/// The `request` of a page's record.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RequestRecord {
    method: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    body: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    rule: Vec<String>,
    #[serde(skip_serializing_if = "Map::is_empty")]
    carried: Map<String, Value>,
    /// Tells apart the requests for one URL; see [`Request::identity`].
    #[serde(skip_serializing_if = "String::is_empty")]
    pub id: String,
    /// Whether it fetched a file for an item.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub download: bool,
    /// The rule whose listing ended here, because the page only repeated earlier ones.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub repeats: Option<String>,
}

impl RequestRecord {
    /// Whether a carried value was taken for a secret, and is therefore missing.
    pub fn has_masked_values(&self) -> bool {
        Value::from(self.carried.clone()).to_string().contains(&format!(":\"{}\"", secrets::MASK))
    }

    /// The request's body.
    pub fn body(&self) -> Option<&str> {
        self.body.as_deref()
    }

    /// As much of the request as extraction needs.
    pub fn to_request(&self) -> Request {
        Request {
            method: Some(self.method.clone()).filter(|method| method != "GET"),
            body: self.body.clone(),
            rules: self.rule.clone(),
            carried: Value::Object(self.carried.clone()).to_string(),
            paging: self.repeats.clone().map(Paging::ended),
            ..Request::default()
        }
    }
}

impl Request {
    /// Whether it is just a GET of its URL.
    pub fn is_plain(&self) -> bool {
        *self == Self::default()
    }

    /// Whether it holds data from the page that made it, so that a recrawl must make it again instead of repeating it.
    pub fn depends_on_page(&self) -> bool {
        !Self { rules: Vec::new(), first: None, ..self.clone() }.is_plain()
    }

    pub(super) fn check_body(&self) -> Result<(), &'static str> {
        self.check_size(!self.form_page.is_empty())
    }

    pub(super) fn check_size(&self, is_form: bool) -> Result<(), &'static str> {
        let bytes = self.body.as_ref().map_or(0, String::len);
        if !is_form && bytes > MAX_BODY {
            return Err("the request's body is larger than 32 KiB");
        }
        if bytes > MAX_FORM_BODY { Err("the form's data is larger than 2 MiB") } else { Ok(()) }
    }

    /// The method's name.
    pub fn method_name(&self) -> &str {
        self.method.as_deref().unwrap_or("GET")
    }

    /// What makes it a different request for the same URL; empty if nothing does. The carried values do not, and neither do
    /// values that change with each visit of the page that made it.
    pub fn identity(&self) -> String {
        let stable = |pair: &&str| !form_urlencoded::parse(pair.as_bytes()).any(|(name, _)| is_csrf(&name));
        let body = self.body.as_deref().map(|body| match is_json(body) {
            true => body.to_owned(),
            false => body.split('&').filter(stable).collect::<Vec<_>>().join("&"),
        });
        let headers: Vec<_> =
            self.headers.iter().filter(|(it, _)| *it != "referer" && !is_csrf(it)).collect();
        let download = self.download.as_ref().map(|download| &download.id);
        let is_get = self.method.is_none() && self.after.is_empty() && headers.is_empty();
        if is_get && self.rules.is_empty() && self.carried.is_empty() && download.is_none() {
            return String::new();
        }
        let parts = serde_json::json!([self.method, headers, body, self.rules, download, self.after]);
        format!("{:032x}", xxh3_128(parts.to_string().as_bytes()))
    }

    /// The same request as it was before any redirect.
    pub(super) fn original(&self, url: &Url) -> (Url, Self) {
        let mut request = Self { after: String::new(), ..self.clone() };
        let Some(first) = request.first.take() else { return (url.clone(), request) };
        (request.method, request.body) = (request.method.or(first.method), request.body.or(first.body));
        (Url::parse_as_written(&first.url).unwrap_or_else(|_| url.clone()), request)
    }

    /// The request for the target of a redirect from `url`, as in the Fetch Standard. Another origin gets none of the headers.
    pub fn redirected(&self, url: &Url, status: u16, same_origin: bool) -> Self {
        let mut next = self.clone();
        if !self.is_plain() && self.download.is_none() {
            next.first.get_or_insert_with(|| First { url: url.to_string(), ..First::default() });
        }
        let keeps_method =
            matches!(status, 307 | 308) || matches!(status, 301 | 302) && self.method_name() != "POST";
        if !keeps_method && self.method.is_some() {
            (next.method, next.body, next.after) =
                (None, None, format!("{:032x}", xxh3_128(format!("{url} {}", self.identity()).as_bytes())));
            if let Some(first) = &mut next.first {
                (first.method, first.body) = (self.method.clone(), self.body.clone());
            }
            next.headers.remove("content-type");
        }
        if !same_origin {
            next.form_page.clear();
        }
        next.headers.retain(|name, _| same_origin || name == "content-type");
        next
    }

    /// For the page's record, without passwords, and without a large body.
    pub fn record(&self) -> RequestRecord {
        let mut carried = self.carried();
        secrets::mask_fields(&mut carried);
        let body = self.body.as_ref().filter(|body| body.len() <= MAX_BODY);
        RequestRecord {
            method: self.method_name().to_owned(),
            body: body.and_then(|it| secrets::mask_body(it)).or_else(|| body.cloned()),
            rule: self.rules.clone(),
            carried,
            id: self.identity(),
            download: self.download.is_some(),
            repeats: None,
        }
    }

    /// What every template sees on the page at `url`.
    pub(super) fn page_variables(&self, url: &Url) -> [(std::sync::Arc<str>, Data); 3] {
        let url = Data::Value(url.as_str().into());
        [
            ("url".into(), url.clone()),
            ("page_url".into(), url),
            ("carried".into(), Data::Value(self.carried().into())),
        ]
    }

    /// The values that were carried to the page.
    pub fn carried(&self) -> Map<String, Value> {
        serde_json::from_str(&self.carried).unwrap_or_default()
    }
}

/// Whether a rule may set the header with this name in lower case.
pub(super) fn is_settable_header(name: &str) -> bool {
    let is_token = name.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_.".contains(&it));
    !name.is_empty()
        && is_token
        && !["content-length", "transfer-encoding", "connection", "host"].contains(&name)
}

/// An encoded form has no brackets.
fn is_json(body: &str) -> bool {
    body.starts_with(['{', '['])
}

/// Whether a form field or header has a name that frameworks give to their CSRF token.
fn is_csrf(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    // French words such as `annonce` only look like it.
    let has_nonce = name
        .match_indices("nonce")
        .any(|(at, _)| !["an", "é", "pro"].iter().any(|it| name[..at].ends_with(it)));
    has_nonce
        || ["csrf", "xsrf", "requestverificationtoken"].iter().any(|part| name.contains(part))
        || matches!(&*name, "_token" | "authenticity_token" | "form_key")
}
