//! Reads a client's requests, as many at a time as it has sent.

use bytes::{Buf as _, Bytes, BytesMut};
use futures_util::FutureExt as _;
use resp_rs::{
    ParseError,
    resp2::{Frame, parse_frame},
};
use tokio::io::{AsyncRead, AsyncReadExt as _};

use crate::memory::{Account, Held};

const FIRST_READ_BYTES: usize = 4 << 10;
/// Requests that have already arrived are taken up to this size.
const BATCH_BYTES: usize = 256 << 10;
const HEADER_BYTES: usize = 32;
const INLINE_BYTES: usize = 16 << 10;
/// Parsed requests take about this multiple of their size.
const EXPANSION: usize = 4;

/// A command's name and its arguments.
pub(crate) type Words = Vec<Bytes>;

/// Why there are no more requests.
#[derive(Debug, PartialEq)]
pub(crate) enum End {
    Closed,
    Malformed,
    TooLarge,
}

enum Next {
    Request(Words, Bytes),
    /// The request has at least this size.
    Needs(usize),
}

pub(crate) struct Input<R> {
    socket: R,
    buffer: BytesMut,
    account: Account,
    held: Option<Held>,
}

impl<R: AsyncRead + Unpin> Input<R> {
    pub(crate) fn new(socket: R, account: Account) -> Self {
        Self { socket, buffer: BytesMut::new(), account, held: None }
    }

    /// Refuses a request of more than `limit` bytes as soon as its lengths show that.
    pub(crate) async fn requests(&mut self, limit: usize) -> Result<Vec<Words>, End> {
        let mut requests = Vec::new();
        loop {
            let mut rest = std::mem::take(&mut self.buffer).freeze();
            let needed = loop {
                match next(&rest) {
                    Ok(Next::Request(words, after)) => {
                        requests.extend((!words.is_empty()).then_some(words));
                        rest = after;
                    }
                    Ok(Next::Needs(bytes)) if bytes > limit => break Err(End::TooLarge),
                    Ok(Next::Needs(bytes)) => break Ok(bytes),
                    Err(end) => break Err(end),
                }
            };
            self.buffer.extend_from_slice(&rest);
            drop(rest);
            if !requests.is_empty() {
                return Ok(requests);
            }

            let needed = needed?;
            self.count();
            while self.buffer.len() < needed {
                self.read().await?;
            }
            while self.buffer.len() < BATCH_BYTES && self.read().now_or_never() == Some(Ok(())) {}
        }
    }

    /// Drops the request that was too large, without holding it.
    pub(crate) async fn skip_request(&mut self) -> Result<(), End> {
        for _ in 0..self.skip_header().await? {
            let mut left = self.skip_header().await?.saturating_add(2);
            while left > self.buffer.len() {
                left -= self.buffer.len();
                self.buffer.clear();
                self.buffer.reserve(left.min(BATCH_BYTES));
                self.read().await?;
            }
            self.buffer.advance(left);
        }
        Ok(())
    }

    async fn skip_header(&mut self) -> Result<usize, End> {
        loop {
            if let Some((length, end)) = header(&self.buffer, 0) {
                self.buffer.advance(end);
                return Ok(length);
            }
            if self.buffer.len() > HEADER_BYTES {
                return Err(End::Malformed);
            }
            self.read().await?;
        }
    }

    /// Completes when the client has left, and keeps what it sends until then.
    pub(crate) async fn closed(&mut self) {
        while self.buffer.len() < BATCH_BYTES {
            if self.read().await.is_err() {
                return;
            }
        }
        std::future::pending().await
    }

    /// Reads to the end. A socket that is closed with unread input loses its last reply.
    pub(crate) async fn discard(mut self) {
        let _ = tokio::io::copy(&mut self.socket, &mut tokio::io::sink()).await;
    }

    async fn read(&mut self) -> Result<(), End> {
        if self.buffer.len() == self.buffer.capacity() {
            self.buffer.reserve(self.buffer.len().max(FIRST_READ_BYTES));
        }
        match self.socket.read_buf(&mut self.buffer).await {
            Ok(0) | Err(_) => return Err(End::Closed),
            Ok(_) => self.count(),
        }
        Ok(())
    }

    fn count(&mut self) {
        self.held = None;
        self.held = self.account.hold_if_large(self.buffer.len() * EXPANSION);
    }
}

fn next(input: &Bytes) -> Result<Next, End> {
    if input.first().is_some_and(|first| *first != b'*') {
        return inline(input);
    }
    let (frames, rest) = match parse_frame(input.clone()) {
        Ok((Frame::Array(frames), rest)) => (frames.unwrap_or_default(), rest),
        Err(ParseError::Incomplete) => return Ok(Next::Needs(announced(input).max(input.len() + 1))),
        Ok(_) | Err(_) => return Err(End::Malformed),
    };

    // `collect` would shrink the frames' allocation, which is slower than a new one.
    let mut words = Vec::with_capacity(frames.len());
    for frame in frames {
        words.push(frame.into_bulk_string().map_err(|_| End::Malformed)?);
    }
    Ok(Next::Request(words, rest))
}

/// A request as a person or a health check types it. Quotes are refused rather than stored.
fn inline(input: &Bytes) -> Result<Next, End> {
    let Some(end) = input.iter().position(|byte| *byte == b'\n') else {
        return if input.len() > INLINE_BYTES {
            Err(End::Malformed)
        } else {
            Ok(Next::Needs(input.len() + 1))
        };
    };
    if input[..end].iter().any(|byte| b"\"'".contains(byte)) {
        return Err(End::Malformed);
    }
    let words = input[..end].split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
    Ok(Next::Request(words.map(|word| input.slice_ref(word)).collect(), input.slice(end + 1..)))
}

/// The length that the line at `at` gives, and the end of that line.
fn header(input: &[u8], at: usize) -> Option<(usize, usize)> {
    let line = input.get(at..)?.split_inclusive(|byte| *byte == b'\n').next()?;
    let length = str::from_utf8(line.get(1..)?.strip_suffix(b"\r\n")?).ok()?.parse().ok()?;
    Some((length, at + line.len()))
}

/// The size of an incomplete request, as far as the lengths in it tell.
fn announced(input: &[u8]) -> usize {
    const EMPTY_WORD: usize = b"$0\r\n\r\n".len();
    let Some((mut words, mut at)) = header(input, 0) else { return 0 };
    while words > 0
        && input.get(at) == Some(&b'$')
        && let Some((length, start)) = header(input, at)
    {
        at = start.saturating_add(length).saturating_add(2);
        words -= 1;
    }
    // A malformed word may be shorter, and must not leave its sender waiting.
    if input.get(at).is_some_and(|byte| *byte != b'$') {
        0
    } else {
        at.saturating_add(words.saturating_mul(EMPTY_WORD))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::Memory;

    async fn read(text: &[u8]) -> (Vec<String>, End) {
        let mut input = Input::new(text, Memory::default().account());
        let mut all = Vec::new();
        loop {
            match input.requests(100).await {
                Ok(requests) => all
                    .extend(requests.iter().map(|it| String::from_utf8_lossy(&it.join(&b'|')).into_owned())),
                Err(end) => return (all, end),
            }
        }
    }

    #[tokio::test]
    async fn requests_before_a_bad_one_are_served() {
        let nested = "*1\r\n".repeat(100_000);
        for (text, expected, end) in [
            ("*2\r\n$1\r\na\r\n$0\r\n\r\n*0\r\n\r\nping  x\n*1\r\n$4\r\npi", "a|,ping|x", End::Closed),
            ("ping\r\n*2\r\n$1\r\na\r\n$90\r\n", "ping", End::TooLarge),
            ("*20\r\n", "", End::TooLarge),
            ("ping\r\n*1\r\n:1\r\n", "ping", End::Malformed),
            ("*1\r\n$-1\r\n", "", End::Malformed),
            ("*x\r\n", "", End::Malformed),
            ("echo \"a b\"\r\n", "", End::Malformed),
            (&nested, "", End::Malformed),
        ] {
            let (requests, ending) = read(text.as_bytes()).await;
            assert_eq!((requests.join(",").as_str(), ending), (expected, end), "{text:.40}");
        }
    }

    #[test]
    fn no_prefix_asks_for_more_than_its_request_has() {
        let request = b"*3\r\n$4\r\nxadd\r\n$0\r\n\r\n$12\r\n$99\r\n$99\r\nab\r\n";
        for length in 0..request.len() {
            let Ok(Next::Needs(bytes)) = next(&Bytes::from_static(&request[..length])) else {
                panic!("{length}")
            };
            assert!(length < bytes && bytes <= request.len(), "{length}: {bytes}");
        }
    }
}
