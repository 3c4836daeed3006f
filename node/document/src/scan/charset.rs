//! Detects a document's encoding and decodes it to UTF-8, without copying if it is UTF-8 already. The caller removes
//! content codings such as gzip first.
//!
//! The order: byte order mark, `charset` of the HTTP header, declaration in the document's first 1,024 bytes,
//! a later `meta` element, guess. A label that names no encoding counts as absent. Labels mean what the Encoding standard says:
//! `gb2312` is GBK, `iso-8859-1` is windows-1252. The header gives way to the document if the bytes prove it wrong.

use std::borrow::Cow;

use chardetng::{EncodingDetector, Iso2022JpDetection, Utf8Detection};
use encoding_rs::{Encoding, UTF_8, WINDOWS_1252};

use super::prescan;

/// The maximum number of bytes used to guess an encoding.
pub const GUESS_BYTES: usize = 64 * 1024;

/// How the encoding was found.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum CharsetSource {
    /// A byte order mark.
    Bom,
    /// The `charset` of the `Content-Type` field.
    Header,
    /// A `meta` element or an XML declaration.
    Document,
    /// A guess from the content.
    Guess,
}

/// A decoded document.
#[derive(Clone, Debug)]
pub struct Decoded<'a> {
    /// The text, without a byte order mark.
    pub text: Cow<'a, str>,
    /// The source encoding; `encoding.name()` is its label.
    pub encoding: &'static Encoding,
    /// How the encoding was found.
    pub source: CharsetSource,
    /// Whether malformed bytes were replaced with U+FFFD.
    pub replaced: bool,
}

/// Information from outside the document that helps to find its encoding.
#[derive(Clone, Copy, Debug, Default)]
pub struct CharsetHints<'h> {
    /// The `charset` parameter of the `Content-Type` field.
    pub header: Option<&'h str>,
    /// The top-level domain, which biases the guess.
    pub tld: Option<&'h str>,
    /// In XML only the XML declaration counts, and the default is UTF-8.
    pub is_xml: bool,
}

/// Decodes `body`.
pub fn decode<'a>(body: &'a [u8], hints: CharsetHints<'_>) -> Decoded<'a> {
    let (encoding, source, body) = match Encoding::for_bom(body) {
        Some((encoding, len)) => (encoding, CharsetSource::Bom, &body[len..]),
        None => {
            let (encoding, source) = find(body, hints);
            (encoding, source, body)
        }
    };
    let (text, replaced) = encoding.decode_without_bom_handling(body);
    let decoded = Decoded { text, encoding, source, replaced };
    if source == CharsetSource::Header
        && let Some(own) = by_own_encoding(body, &decoded, hints.is_xml)
    {
        return own;
    }
    decoded
}

impl Decoded<'_> {
    /// The note for a document that was not read in the encoding of its `header`.
    pub fn correction(&self, header: Option<&str>) -> Option<String> {
        if matches!(self.source, CharsetSource::Header | CharsetSource::Bom) {
            return None;
        }
        let named = Encoding::for_label(header?.as_bytes())?.name();
        Some(format!(
            "the header names the charset {named}, but the bytes are {}, which was used",
            self.encoding.name()
        ))
    }
}

/// The text in the document's own encoding, if the bytes fit that and not the header's.
fn by_own_encoding<'a>(body: &'a [u8], by_header: &Decoded<'_>, is_xml: bool) -> Option<Decoded<'a>> {
    if !by_header.replaced && by_header.encoding == UTF_8 || body.is_ascii() {
        return None;
    }
    let declared = prescan::declared(body, is_xml)
        .or_else(|| if is_xml { Some(UTF_8) } else { prescan::declared_late(body) });
    // Many encodings accept any bytes, but their text is almost never valid UTF-8.
    if !by_header.replaced && declared != Some(UTF_8) {
        // Many servers send Latin-1 by default. Some Western text is also valid in a multi-byte encoding, so a guess must agree.
        let is_multi_byte = by_header.encoding == WINDOWS_1252
            && declared.is_some_and(|it| !it.is_single_byte())
            && guess(body, None) != WINDOWS_1252;
        if !is_multi_byte {
            return None;
        }
    }
    let encoding = declared.unwrap_or(UTF_8);
    if encoding.is_single_byte() && !by_header.encoding.is_single_byte() {
        // One stray byte must not garble a page whose `meta` is merely outdated.
        let invalid = by_header.text.matches(char::REPLACEMENT_CHARACTER).count();
        if 2 * invalid <= by_header.text.chars().filter(|c| !c.is_ascii()).count() {
            return None;
        }
    }
    let text = encoding.decode_without_bom_handling_and_without_replacement(body)?;
    let source = if declared.is_some() { CharsetSource::Document } else { CharsetSource::Guess };
    Some(Decoded { text, encoding, source, replaced: false })
}

fn find(body: &[u8], hints: CharsetHints<'_>) -> (&'static Encoding, CharsetSource) {
    if let Some(encoding) = hints.header.and_then(|label| Encoding::for_label(label.as_bytes())) {
        return (encoding, CharsetSource::Header);
    }
    if let Some(encoding) = prescan::declared(body, hints.is_xml) {
        return (encoding, CharsetSource::Document);
    }
    if hints.is_xml {
        return (UTF_8, CharsetSource::Guess);
    }
    // Text in a legacy encoding is almost never valid UTF-8, so that outweighs a stray `meta` from a pasted fragment.
    let is_utf8 = !body.is_ascii() && Encoding::utf8_valid_up_to(body) == body.len();
    if !is_utf8 && let Some(encoding) = prescan::declared_late(body) {
        return (encoding, CharsetSource::Document);
    }
    (guess(body, hints.tld), CharsetSource::Guess)
}

/// The detector rules out UTF-8 at the first stray byte. In a legacy encoding, most characters are invalid as UTF-8.
fn is_mostly_utf8(body: &[u8]) -> bool {
    let mut valid = 0;
    let mut invalid = 0;
    for chunk in body.utf8_chunks() {
        valid += chunk.valid().chars().filter(|c| !c.is_ascii()).count();
        invalid += usize::from(!chunk.invalid().is_empty());
    }
    valid > 4 * invalid
}

fn guess(body: &[u8], tld: Option<&str>) -> &'static Encoding {
    // ISO-2022-JP is valid ASCII, but has escape sequences.
    let valid = Encoding::utf8_valid_up_to(body);
    if valid == body.len() && memchr::memchr(0x1b, body).is_none() {
        return UTF_8;
    }
    if valid < body.len() && is_mostly_utf8(body) {
        return UTF_8;
    }
    // Only non-ASCII bytes inform the guess, so the sample starts near the first one.
    let start = Encoding::ascii_valid_up_to(body).saturating_sub(64);
    let start = if memchr::memchr(0x1b, &body[..start]).is_some() { 0 } else { start };
    let sample = &body[start..];
    let sample = &sample[..sample.len().min(GUESS_BYTES)];
    let mut detector = EncodingDetector::new(Iso2022JpDetection::Allow);
    detector.feed(sample, start + sample.len() == body.len());
    // The detector panics unless this is a lower-case DNS label.
    let tld = tld
        .filter(|tld| !tld.is_empty() && tld.bytes().all(|b| matches!(b, b'a'..=b'z' | b'0'..=b'9' | b'-')))
        .map(str::as_bytes);
    detector.guess(tld, Utf8Detection::Allow)
}
