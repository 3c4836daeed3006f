//! Removes credentials from option values before they are shown.

use url::{Position, Url};

use crate::proxy::split_listed;

/// What is shown in place of a secret.
pub const MASK: &str = "REDACTED";
/// Characters of a value that an error message quotes.
const EXCERPT_CHARS: usize = 120;
/// A header counts as a credential if its name contains one of these.
const SECRET_WORDS: [&str; 10] =
    ["auth", "cookie", "token", "key", "secret", "pass", "session", "signature", "credential", "jwt"];

/// Masks the user name and password of a URL. The user name may be a token.
pub fn url(text: &str) -> String {
    match Url::parse(text) {
        Ok(url) if url.has_host() && url.username().is_empty() && url.password().is_none() => text.to_owned(),
        Ok(url) if url.has_host() => format!("{}://{MASK}@{}", url.scheme(), &url[Position::BeforeHost..]),
        _ => mask(text),
    }
}

/// As [`url`], and masks the query values whose names suggest a secret.
pub fn url_and_query(text: &str) -> String {
    let masked = url(text);
    let Some((before, query)) = masked.split_once('?') else { return masked };
    let is_secret = |name: &str| {
        let name = name.to_ascii_lowercase();
        is_credential(&name.replace("keyword", "").replace("author", ""))
            || ["sig", "pwd", "authorization"].contains(&name.as_str())
    };
    let mask = |pair: &str| match pair.split_once('=') {
        Some((name, _)) if is_secret(name) => format!("{name}={MASK}"),
        _ => pair.to_owned(),
    };
    format!("{before}?{}", query.split('&').map(mask).collect::<Vec<_>>().join("&"))
}

/// Applies [`url_and_query`] to each HTTP URL in a text.
pub fn urls_in(mut text: &str) -> String {
    let mut masked = String::new();
    while let Some(start) = text.find("http") {
        let (before, rest) = text.split_at(start);
        masked += before;

        let is_url = rest.starts_with("http://") || rest.starts_with("https://");
        let is_end = |c: char| c.is_whitespace() || "\"<>`".contains(c);
        let end = if is_url { rest.find(is_end).unwrap_or(rest.len()) } else { "http".len() };
        masked += &url_and_query(&rest[..end]);
        text = &rest[end..];
    }
    masked + text
}

/// Makes malformed input safe to quote: no credentials, no control characters, bounded length.
pub fn excerpt(text: &str) -> String {
    let masked = mask(text);
    let mut chars = masked.chars().map(|c| if c.is_control() { ' ' } else { c });
    let mut shown: String = chars.by_ref().take(EXCERPT_CHARS).collect();
    shown.extend(chars.next().map(|_| '…'));
    shown
}

/// Masks everything between the scheme and the last `@`, because a password may contain any character.
fn mask(text: &str) -> String {
    if let Some((address, login)) = split_listed(text) {
        // With an `@`, either end may be the login.
        return if login.contains('@') { MASK.to_owned() } else { format!("{address}:{MASK}") };
    }
    let Some((before, after)) = text.rsplit_once('@') else { return text.to_owned() };
    match before.split_once("://").filter(|(scheme, _)| !scheme.contains(':')) {
        Some((scheme, _)) => format!("{scheme}://{MASK}@{after}"),
        None => format!("{MASK}@{after}"),
    }
}

/// Whether the name of a header suggests a credential.
pub fn is_credential(name: &str) -> bool {
    SECRET_WORDS.iter().any(|word| name.to_ascii_lowercase().contains(word))
}

/// Whether HTTP defines a header as a statement about the client or the wanted response, which anyone may see.
pub fn is_public_header(name: &str) -> bool {
    const NAMES: [&str; 11] = [
        "accept",
        "cache-control",
        "connection",
        "dnt",
        "from",
        "host",
        "pragma",
        "priority",
        "range",
        "upgrade-insecure-requests",
        "user-agent",
    ];
    let name = name.trim().to_ascii_lowercase();
    NAMES.contains(&&*name) || ["accept-", "if-", "sec-"].iter().any(|start| name.starts_with(start))
}

/// Masks the value of a `Name: value` line if the name suggests a credential.
pub fn header(line: &str) -> String {
    match line.split_once(':') {
        Some((name, _)) if is_credential(name) => {
            format!("{name}: {MASK}")
        }
        _ => line.to_owned(),
    }
}

/// Whether `url` has a user name or a password.
pub fn has_credentials(url: &Url) -> bool {
    !url.username().is_empty() || url.password().is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_in_a_query_are_masked() {
        assert_eq!(
            url_and_query("http://u:p@a.test/?api_key=1&keyword=2&author=3&Sig=4&token"),
            "http://REDACTED@a.test/?api_key=REDACTED&keyword=2&author=3&Sig=REDACTED&token"
        );
    }

    #[test]
    fn only_credentials_are_masked() {
        for (text, shown) in [
            ("http://u:p@a.test/@x", "http://REDACTED@a.test/@x"),
            ("socks5h://token@a.test:1080", "socks5h://REDACTED@a.test:1080"),
            ("http://u:p/#@x@a.test/", "http://REDACTED@a.test/"),
            ("u:p@a.test", "REDACTED@a.test"),
            ("https://a.test/@x", "https://a.test/@x"),
        ] {
            assert_eq!(url(text), shown);
        }
        assert_eq!(header("X-Api-Key:1"), "X-Api-Key: REDACTED");
        assert_eq!(header("Accept-Language: de"), "Accept-Language: de");
    }
}
