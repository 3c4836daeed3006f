//! A pattern writes a literal `*` or `$` percent-encoded (RFC 9309 section 2.2.3). `robotxt` does not decode those, so both sides of
//! a match get them encoded.

use std::borrow::Cow;

use url::Url;

pub(super) fn in_url(url: &Url) -> Cow<'_, Url> {
    if !url[url::Position::BeforePath..].contains(['*', '$']) {
        return Cow::Borrowed(url);
    }
    let encode = |text: &str| text.replace('*', "%2A").replace('$', "%24");
    let mut encoded = url.clone();
    encoded.set_path(&encode(url.path()));
    encoded.set_query(url.query().map(encode).as_deref());
    Cow::Owned(encoded)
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
