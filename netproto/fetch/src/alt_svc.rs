//! The `Alt-Svc` response header (RFC 7838). Pure.

use std::time::Duration;

use url::Host;

/// A longer value is ignored.
pub const MAX_BYTES: usize = 8 * 1024;
/// Alternatives taken from one value.
pub const MAX_ALTERNATIVES: usize = 16;
const DEFAULT_MAX_AGE: Duration = Duration::from_secs(24 * 60 * 60);

/// What an `Alt-Svc` header says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AltSvc {
    /// The origin withdraws all its alternatives.
    Clear,
    /// These replace the origin's earlier alternatives. Best first, never empty.
    Alternatives(Vec<Alternative>),
}

/// Another endpoint that serves the origin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Alternative {
    /// The ALPN id as written, such as `h3`. Its percent-encoding is canonical, so ids compare as strings.
    pub protocol: String,
    /// `None` stands for the origin's host.
    pub host: Option<Host>,
    /// Never 0.
    pub port: u16,
    /// How long after the response was generated the alternative may be used; at most `u32::MAX` seconds.
    pub max_age: Duration,
}

/// Parses a header value, skipping malformed members. `None` if nothing in it is well-formed.
pub fn parse(value: &[u8]) -> Option<AltSvc> {
    if value.len() > MAX_BYTES {
        return None;
    }
    let value = String::from_utf8_lossy(value);
    if split(&value, ',').any(|member| member == "clear") {
        return Some(AltSvc::Clear);
    }
    let found: Vec<_> = split(&value, ',').filter_map(alternative).take(MAX_ALTERNATIVES).collect();
    (!found.is_empty()).then_some(AltSvc::Alternatives(found))
}

fn alternative(member: &str) -> Option<Alternative> {
    let mut parts = split(member, ';');
    let (protocol, authority) = pair(parts.next()?)?;
    let (host, port) = authority.rsplit_once(':')?;
    let max_age = match parts.filter_map(pair).find(|(name, _)| name.eq_ignore_ascii_case("ma")) {
        Some((_, seconds)) => Duration::from_secs(number(&seconds)?.into()),
        None => DEFAULT_MAX_AGE,
    };
    Some(Alternative {
        protocol: protocol.to_owned(),
        host: if host.is_empty() { None } else { Some(Host::parse(host).ok()?) },
        port: u16::try_from(number(port)?).ok().filter(|port| *port != 0)?,
        max_age,
    })
}

/// Splits at each `separator` outside quoted strings, and trims the parts.
fn split(text: &str, separator: char) -> impl Iterator<Item = &str> {
    let (mut quoted, mut escaped) = (false, false);
    let separates = move |c| {
        quoted ^= c == '"' && !escaped;
        escaped = quoted && !escaped && c == '\\';
        c == separator && !quoted
    };
    text.split(separates).map(str::trim_ascii)
}

/// Reads `token=value` and unquotes the value.
fn pair(text: &str) -> Option<(&str, String)> {
    let (name, value) = text.split_once('=')?;
    let (name, value) = (name.trim_ascii(), value.trim_ascii());
    // Header names have the syntax of tokens.
    http::HeaderName::try_from(name).ok()?;
    let Some(quoted) = value.strip_prefix('"') else { return Some((name, value.to_owned())) };
    let (mut chars, mut value) = (quoted.chars(), String::new());
    loop {
        match chars.next()? {
            '"' => return chars.next().is_none().then_some((name, value)),
            '\\' => value.push(chars.next()?),
            c => value.push(c),
        }
    }
}

/// Reads decimal digits, saturating.
fn number(text: &str) -> Option<u32> {
    let digits = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    digits.then(|| text.parse().unwrap_or(u32::MAX))
}
