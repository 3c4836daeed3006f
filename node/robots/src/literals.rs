//! A pattern writes a literal `*` or `$` percent-encoded (RFC 9309 section 2.2.3). `robotxt` does not decode those, so both sides of
//! a match get them encoded.

use std::borrow::Cow;

use url::{Position, Url};

/// The path and query of `url`.
pub(super) fn in_url(url: &Url) -> Cow<'_, str> {
    let text = &url[Position::BeforePath..Position::AfterQuery];
    if !text.contains(['*', '$']) {
        return Cow::Borrowed(text);
    }
    Cow::Owned(text.replace('*', "%2A").replace('$', "%24"))
}

/// Appends a pattern. A `$` is special only at its end.
pub(super) fn push_pattern(text: &mut Vec<u8>, pattern: &[u8]) {
    for (at, byte) in pattern.iter().enumerate() {
        if *byte == b'$' && at + 1 < pattern.len() {
            text.extend_from_slice(b"%24");
        } else {
            text.push(*byte);
        }
    }
}

/// A pattern that has a caret, once with `^` and once with `%5E`. Browsers encode it and other clients do not, so a rule
/// means both URLs.
pub(super) fn caret_spellings(pattern: &[u8]) -> Option<[Vec<u8>; 2]> {
    let plain = str::from_utf8(pattern).ok()?.replace("%5E", "^").replace("%5e", "^");
    plain.contains('^').then(|| [plain.replace('^', "%5E").into_bytes(), plain.into_bytes()])
}
