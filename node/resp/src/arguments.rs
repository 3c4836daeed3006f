//! Reads the arguments of a command. The errors are those of Redis, because clients match them.

use std::borrow::Cow;

use bytes::Bytes;
use dolomedes_raft::command::streams::Id;

/// An error reply, which starts with its code.
pub(crate) type Error = Cow<'static, str>;
pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

pub(crate) const SYNTAX: Error = Cow::Borrowed("ERR syntax error");
pub(crate) const NOT_A_NUMBER: &str = "ERR value is not an integer or out of range";
const NOT_AN_ID: Error = Cow::Borrowed("ERR Invalid stream ID specified as stream command argument");

/// The start of a client's word, for a message.
pub(crate) fn quote(word: &[u8]) -> Cow<'_, str> {
    String::from_utf8_lossy(&word[..word.len().min(128)])
}

pub(crate) fn wrong_count(command: &str) -> Error {
    format!("ERR wrong number of arguments for '{command}' command").into()
}

/// The arguments that have not been read yet.
pub(crate) struct Arguments<'a>(pub &'a [Bytes]);

impl<'a> Arguments<'a> {
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn next(&mut self) -> Result<&'a Bytes> {
        self.0.split_off_first().ok_or(SYNTAX)
    }

    pub(crate) fn rest(&mut self) -> &'a [Bytes] {
        std::mem::take(&mut self.0)
    }

    /// Skips `word` if it is next.
    pub(crate) fn flag(&mut self, word: &str) -> bool {
        let is_next = self.0.first().is_some_and(|next| next.eq_ignore_ascii_case(word.as_bytes()));
        self.0 = &self.0[usize::from(is_next)..];
        is_next
    }

    /// The same if a value follows it.
    pub(crate) fn option(&mut self, word: &str) -> bool {
        self.len() > 1 && self.flag(word)
    }

    pub(crate) fn end(&self) -> Result<()> {
        if self.0.is_empty() { Ok(()) } else { Err(SYNTAX) }
    }

    pub(crate) fn word(&mut self) -> Result<Bytes> {
        self.next().cloned()
    }

    /// Only the plain form of a number counts, without a plus sign or leading zeros.
    pub(crate) fn integer(&mut self, error: &'static str) -> Result<i64> {
        let text = str::from_utf8(self.next()?).map_err(|_| error)?;
        let is_plain = text == "0" || !text.trim_start_matches('-').starts_with(['0', '+']);
        Ok(text.parse().ok().filter(|_| is_plain).ok_or(error)?)
    }

    /// A negative one is 0.
    pub(crate) fn count(&mut self, error: &'static str) -> Result<u64> {
        Ok(self.integer(error)?.try_into().unwrap_or(0))
    }

    pub(crate) fn id(&mut self) -> Result<Id> {
        id(self.next()?, 0)
    }

    /// An id, `-` or `+`.
    pub(crate) fn place(&mut self, sequence: u64) -> Result<Id> {
        match &self.next()?[..] {
            b"-" => Ok(Id::MIN),
            b"+" => Ok(Id::MAX),
            word => id(word, sequence),
        }
    }

    /// The first id of an interval. `(` excludes the one that is given.
    pub(crate) fn low(&mut self) -> Result<Id> {
        let Some(excluded) = self.excluded() else { return self.place(0) };
        Ok(id(excluded, 0)?.next().ok_or("ERR invalid start ID for the interval")?)
    }

    pub(crate) fn high(&mut self) -> Result<Id> {
        let Some(excluded) = self.excluded() else { return self.place(u64::MAX) };
        Ok(id(excluded, u64::MAX)?.previous().ok_or("ERR invalid end ID for the interval")?)
    }

    fn excluded(&mut self) -> Option<&'a [u8]> {
        let excluded = self.0.first()?.strip_prefix(b"(")?;
        self.0 = &self.0[1..];
        Some(excluded)
    }
}

/// `sequence` stands in for a missing second part.
pub(crate) fn id(word: &[u8], sequence: u64) -> Result<Id> {
    let text = str::from_utf8(word).map_err(|_| NOT_AN_ID)?;
    let part = |text: &str| text.parse().map_err(|_| NOT_AN_ID);
    match text.split_once('-') {
        Some((ms, sequence)) => Ok(Id { ms: part(ms)?, sequence: part(sequence)? }),
        None => Ok(Id { ms: part(text)?, sequence }),
    }
}
