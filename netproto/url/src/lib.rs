//! Parses URLs without changing a `^` in their path.
//!
//! The text of a URL identifies its page and often its item, in the frontier and in the user's tables. `/a^b` and `/a%5Eb` are
//! different URLs there, as in RFC 3986, but the `url` crate turns the first into the second. Use [`AsWritten`] for every URL
//! whose path is stored, shown or compared.

use serde_json::value::Serializer;
use url::{ParseError, ParseOptions, Position, Url};

/// The parsers of [`Url`], except that a `^` in the path stays as it is.
pub trait AsWritten: Sized {
    /// As [`Url::parse`].
    fn parse_as_written(text: &str) -> Result<Self, ParseError>;

    /// As [`Url::join`].
    fn join_as_written(&self, reference: &str) -> Result<Self, ParseError>;
}

impl AsWritten for Url {
    fn parse_as_written(text: &str) -> Result<Self, ParseError> {
        parse_as_written_with(Url::options(), text)
    }

    fn join_as_written(&self, reference: &str) -> Result<Self, ParseError> {
        parse_as_written_with(Url::options().base_url(Some(self)), reference)
    }
}

/// As [`ParseOptions::parse`], except that a `^` in the path stays as it is.
pub fn parse_as_written_with(options: ParseOptions<'_>, text: &str) -> Result<Url, ParseError> {
    let url = options.parse(text)?;
    if !text.contains('^') || !url.path().contains("%5E") {
        return Ok(url);
    }

    // The parser copies both stand-ins, so the two paths differ exactly where the carets are.
    let one = options.parse(&text.replace('^', "~"))?;
    let other = options.parse(&text.replace('^', "!"))?;
    let pairs = one.path().chars().zip(other.path().chars());
    let path: String = pairs.map(|(one, other)| if one == other { one } else { '^' }).collect();
    Ok(with_raw_path(url.clone(), &path).unwrap_or(url))
}

/// No setter takes a path unchanged, so this sets one of the same length and replaces the text through the URL's raw parts.
fn with_raw_path(mut url: Url, path: &str) -> Option<Url> {
    url.set_path(&path.replace('^', "~"));
    if url.path().len() != path.len() {
        return None;
    }
    let mut parts = url.serialize_internal(Serializer).ok()?;
    *parts.get_mut(0)? = [&url[..Position::BeforePath], path, &url[Position::AfterPath..]].concat().into();
    Url::deserialize_internal(parts).ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn each_spelling_of_a_caret_is_kept() {
        let base = Url::parse_as_written("http://a.test/d^1/e%5E2/page").unwrap();
        for (reference, expected) in [
            ("", "http://a.test/d^1/e%5E2/page"),
            ("x", "http://a.test/d^1/e%5E2/x"),
            ("../^ %5E%5e~!é^", "http://a.test/d^1/^%20%5E%5e~!%C3%A9^"),
            ("/gone^/../a^b?q=^%5E#^", "http://a.test/a^b?q=^%5E#^"),
            ("//u^:p^@b.test:81/^", "http://u%5E:p%5E@b.test:81/^"),
            ("?q=^", "http://a.test/d^1/e%5E2/page?q=^"),
        ] {
            assert_eq!(base.join_as_written(reference).unwrap().as_str(), expected);
        }
        assert!(Url::parse_as_written("http://a^b.test/^").is_err());
    }

    proptest! {
        #[test]
        fn only_the_carets_differ_from_the_standard(reference in r"(//|/|x:|x:/|file:)?[a/.^%5E~!?#@: \\é]{0,16}") {
            let base = Url::parse("http://a.test/d/e").unwrap();
            let (kept, standard) = (base.join_as_written(&reference), base.join(&reference));
            prop_assert_eq!(kept.as_ref().err(), standard.as_ref().err());
            if let (Ok(kept), Ok(standard)) = (kept, standard) {
                prop_assert_eq!(kept.path().replace('^', "%5E"), standard.path().replace('^', "%5E"));
                prop_assert_eq!(&kept[..Position::BeforePath], &standard[..Position::BeforePath]);
                prop_assert_eq!((kept.query(), kept.fragment()), (standard.query(), standard.fragment()));
            }
        }
    }
}
