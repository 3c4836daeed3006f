//! Turns one value of a seed file into a URL. Stricter than the command line about values without a scheme: titles,
//! numbers and email addresses are all valid host names or authorities to the URL parser.

use anyhow::ensure;
use dolomedes_document::url::canonical::{CanonicalRules, canonicalize};
use dolomedes_options::redact;
use url::{Host, Url};

use crate::config::resolve;

/// The longest DNS name, with its trailing dot.
const MAX_HOST_BYTES: usize = 254;

/// Removes surrounding white space and invisible characters, such as the BOMs in concatenated files.
pub(super) fn trim(text: &str) -> &str {
    text.trim_matches(|c: char| c.is_whitespace() || matches!(c, '\u{feff}' | '\u{200b}' | '\u{1a}'))
}

/// Whether a line is blank, a comment, an empty table row or a spreadsheet's `sep=;` hint.
pub(super) fn is_ignored(line: &str) -> bool {
    let line = trim(line);
    line.starts_with('#')
        || line.bytes().all(|byte| b",;|\t\" ".contains(&byte))
        || (line.starts_with("sep=") && line.len() <= 5)
}

/// Whether a value starts with `http://` or `https://`.
pub(super) fn has_scheme(text: &str) -> bool {
    let starts = |scheme: &str| text.get(..scheme.len()).is_some_and(|it| it.eq_ignore_ascii_case(scheme));
    starts("http://") || starts("https://")
}

/// Removes a trailing comment, surrounding white space and quotes.
pub(super) fn clean(text: &str) -> &str {
    let comment = text.match_indices('#').find(|(at, _)| text[..*at].ends_with(char::is_whitespace));
    let text = trim(comment.map_or(text, |(at, _)| &text[..at]));
    [('"', '"'), ('\'', '\''), ('<', '>'), ('“', '”')]
        .into_iter()
        .find_map(|(open, close)| text.strip_circumfix(open, close))
        .map_or(text, trim)
}

/// Parses a value. The result has a canonical form under the rules of any job.
pub(super) fn parse(text: &str) -> anyhow::Result<Url> {
    let text = clean(text);
    ensure!(!text.is_empty(), "the URL column is empty");
    ensure!(!text.contains('\u{fffd}'), "the URL is not valid UTF-8; save the file as UTF-8");
    ensure!(
        !text.contains(char::is_control) && !text.split_whitespace().skip(1).any(has_scheme),
        "`{}` is not a single URL; put one URL on each line",
        redact::excerpt(text)
    );
    let url = resolve::seed(text)?;
    ensure!(is_plausible(text, &url), "`{}` is not a URL or a domain name", redact::excerpt(text));
    let longest =
        CanonicalRules { strip_session_ids: false, strip_tracking: false, ..CanonicalRules::default() };
    canonicalize(url.clone(), &longest)?;
    Ok(url)
}

fn is_plausible(text: &str, url: &Url) -> bool {
    let explicit = has_scheme(text);
    if !explicit
        && (dolomedes_options::redact::has_credentials(url)
            || (text.starts_with('/') && !text.starts_with("//")))
    {
        return false;
    }
    match url.host() {
        Some(Host::Domain(name)) => {
            let has_tld = name
                .trim_end_matches('.')
                .rsplit_once('.')
                .is_some_and(|(_, tld)| tld.len() > 1 && tld.starts_with(|c: char| c.is_ascii_alphabetic()));
            name.len() <= MAX_HOST_BYTES
                && !name.starts_with('.')
                && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
                && (explicit || has_tld || name == "localhost" || url.port().is_some())
        }
        // The parser also reads `7` and `1.5` as addresses.
        Some(Host::Ipv4(address)) => explicit || text.starts_with(&address.to_string()),
        Some(Host::Ipv6(_)) => true,
        None => false,
    }
}
