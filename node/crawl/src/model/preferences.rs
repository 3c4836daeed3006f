//! Notices cookies that hold a preference, such as a language or currency, and so change all later pages. A core.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use dolomedes_document::url::host_key;
use http::{HeaderMap, header};
use lru::LruCache;
use parking_lot::Mutex;
use url::Url;

/// Hosts whose last switch is remembered.
const MAX_HOSTS: usize = 4_096;

/// A link that has stored the value of one of its parameters in a cookie.
#[derive(Debug)]
struct Switch {
    parameter: String,
    cookie: String,
}

#[derive(Debug)]
pub(crate) struct Preferences {
    switches: Mutex<LruCache<String, Switch>>,
    /// Until the first switch, pages need no lookup.
    has_switches: AtomicBool,
}

impl Preferences {
    pub(crate) fn new() -> Self {
        Self { switches: Mutex::new(LruCache::unbounded()), has_switches: AtomicBool::new(false) }
    }

    /// Takes the response to a link. Returns a warning if an earlier link has set a preference that this one does not state.
    pub(crate) fn observe(&self, link: &Url, headers: &HeaderMap) -> Option<String> {
        let switch = switch(link, headers);
        if switch.is_none() && !self.has_switches.load(Relaxed) {
            return None;
        }
        let host = host_key(link);
        let mut switches = self.switches.lock();
        if let Some(switch) = switch {
            self.has_switches.store(true, Relaxed);
            switches.put(host.into_owned(), switch);
            if switches.len() > MAX_HOSTS {
                switches.pop_lru();
            }
            return None;
        }
        let parameter = &switches.peek(host.as_ref())?.parameter;
        if link.query_pairs().any(|(name, _)| name == **parameter) {
            return None;
        }
        let Switch { parameter, cookie } = switches.pop(host.as_ref())?;
        Some(format!(
            "a link with `{parameter}=` has set the cookie `{cookie}` on {host}, which may change the language, currency or \
             layout of the pages after it; --middleware '{{pin-cookies: {cookie}}}' --fresh prevents that"
        ))
    }
}

fn switch(link: &Url, headers: &HeaderMap) -> Option<Switch> {
    link.query()?;
    for (cookie, value) in preferences(headers) {
        for (parameter, chosen) in link.query_pairs() {
            if is_plain(&parameter) && chosen.eq_ignore_ascii_case(value) {
                return Some(Switch { parameter: parameter.into_owned(), cookie: cookie.to_owned() });
            }
        }
    }
    None
}

/// The cookie in which the response to a link stores the currency or language that the link has chosen.
pub(crate) fn locale_cookie(link: &Url, headers: &HeaderMap) -> Option<String> {
    const ANSWERS: [&str; 6] = ["yes", "no", "ok", "on", "off", "all"];
    let Switch { cookie, .. } = switch(link, headers)?;
    let (_, value) = preferences(headers).find(|(name, _)| *name == cookie)?;
    let is_code = value.split(['-', '_']).all(|part| matches!(part.len(), 2 | 3));
    (is_code && !ANSWERS.iter().any(|answer| value.eq_ignore_ascii_case(answer))).then_some(cookie)
}

/// The name of a preference in the user's `Cookie` header that the response replaces.
pub(crate) fn replaced<'a>(given: &HeaderMap, response: &'a HeaderMap) -> Option<&'a str> {
    for (name, value) in preferences(response) {
        for header in given.get_all(header::COOKIE) {
            let mut pairs = header.to_str().unwrap_or_default().split(';').filter_map(pair);
            if pairs.any(|(own, own_value)| own == name && own_value != value && is_word(own_value)) {
                return Some(name);
            }
        }
    }
    None
}

/// The cookies that a response sets to a short word, such as `fr`, `en-GB` or `EUR`. Session ids are longer and have digits.
fn preferences(headers: &HeaderMap) -> impl Iterator<Item = (&str, &str)> {
    let lines = headers.get_all(header::SET_COOKIE).into_iter().filter_map(|line| line.to_str().ok());
    // PHP deletes a cookie by setting it to that word.
    lines
        .filter_map(|line| pair(line.split(';').next()?))
        .filter(|(name, value)| is_plain(name) && is_word(value) && *value != "deleted")
}

/// Whether a name is safe to show in a command.
fn is_plain(name: &str) -> bool {
    name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte))
}

fn pair(text: &str) -> Option<(&str, &str)> {
    let (name, value) = text.split_once('=')?;
    Some((name.trim(), value.trim()))
}

fn is_word(value: &str) -> bool {
    (2..=10).contains(&value.len())
        && value.bytes().all(|byte| byte.is_ascii_alphabetic() || b"_-".contains(&byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(name: header::HeaderName, value: &str) -> HeaderMap {
        HeaderMap::from_iter([(name, value.parse().unwrap())])
    }

    #[test]
    fn a_switch_matters_once_a_page_depends_on_it() {
        for (link, cookie, next, warns) in [
            ("/?hl=fr", "lang=fr; Path=/", "/a", true),
            ("/set?currency=eur", "cur=EUR", "/a?p=2", true),
            ("/?hl=fr", "lang=fr", "/a?hl=fr", false),
            ("/?hl=fr", "lang=fr", "//b.test/a", false),
            ("/?id=17", "viewed=17", "/a", false),
            ("/?s=a8f3k2m9x7q1", "s=a8f3k2m9x7q1", "/a", false),
            ("/?hl=fr", "consent=yes", "/a", false),
        ] {
            let preferences = Preferences::new();
            let link = Url::parse("http://a.test/").unwrap().join(link).unwrap();
            assert_eq!(preferences.observe(&link, &headers(header::SET_COOKIE, cookie)), None);
            let warning = preferences.observe(&link.join(next).unwrap(), &HeaderMap::new());
            assert_eq!(warning.is_some(), warns, "{link} {cookie} {next}");
        }
    }

    #[test]
    fn only_a_currency_or_language_is_a_locale() {
        for (query, cookie, expected) in [
            ("currency=sek", "cur=SEK; Path=/", Some("cur")),
            ("hl=pt-BR", "lang=pt-BR", Some("lang")),
            ("adult=yes", "adult=yes", None),
            ("view=grid", "view=grid", None),
            ("page=2", "lang=en", None),
        ] {
            let link = Url::parse(&format!("http://a.test/?{query}")).unwrap();
            assert_eq!(
                locale_cookie(&link, &headers(header::SET_COOKIE, cookie)).as_deref(),
                expected,
                "{query}"
            );
        }
    }

    #[test]
    fn a_rotating_session_is_no_preference() {
        let given = headers(header::COOKIE, "session=a8f3k2m9x7q1; lang=en");
        for (set, expected) in [("lang=fr", Some("lang")), ("lang=en", None), ("session=b7e2j1l8w6p0", None)]
        {
            assert_eq!(replaced(&given, &headers(header::SET_COOKIE, set)), expected, "{set}");
        }
    }
}
