//! A minimal pipelining client for the Redis protocol.

use anyhow::{Context as _, bail};
use bytes::{Buf as _, Bytes, BytesMut};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

/// The size of the read buffer.
const READ_BYTES: usize = 64 << 10;

/// A RESP reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Answer {
    /// A null reply.
    None,
    /// A simple or bulk string.
    Text(Bytes),
    /// An integer.
    Number(i64),
    /// An array.
    List(Vec<Answer>),
}

impl Answer {
    /// The elements of an array.
    pub(crate) fn list(&self) -> Option<&[Self]> {
        if let Self::List(list) = self { Some(list) } else { None }
    }

    /// The bytes of a string.
    pub(crate) fn text(&self) -> Option<Bytes> {
        if let Self::Text(text) = self { Some(text.clone()) } else { None }
    }
}

/// Encodes a command.
pub(crate) fn command(words: &[&[u8]]) -> Bytes {
    let mut sent = format!("*{}\r\n", words.len()).into_bytes();
    for word in words {
        sent.extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
        sent.extend_from_slice(word);
        sent.extend_from_slice(b"\r\n");
    }
    sent.into()
}

/// A connection to a server.
pub(crate) struct Connection {
    stream: TcpStream,
    out: BytesMut,
    received: BytesMut,
}

impl Connection {
    pub(crate) async fn open(port: u16) -> anyhow::Result<Self> {
        let stream = TcpStream::connect(("127.0.0.1", port)).await.context("cannot connect to Redis")?;
        stream.set_nodelay(true)?;
        Ok(Self { stream, out: BytesMut::new(), received: BytesMut::new() })
    }

    /// Sends a command with the next [`flush`](Self::flush).
    pub(crate) fn push(&mut self, command: &[u8]) {
        self.out.extend_from_slice(command);
    }

    pub(crate) async fn flush(&mut self) -> anyhow::Result<()> {
        Ok(self.stream.write_all_buf(&mut self.out).await?)
    }

    /// The next reply, if it is already buffered.
    pub(crate) fn received(&mut self) -> anyhow::Result<Option<Answer>> {
        let Some((answer, length)) = parse(&self.received)? else { return Ok(None) };
        self.received.advance(length);
        Ok(Some(answer))
    }

    /// Waits for the next reply.
    pub(crate) async fn answer(&mut self) -> anyhow::Result<Answer> {
        loop {
            if let Some(answer) = self.received()? {
                return Ok(answer);
            }
            self.received.reserve(READ_BYTES);
            if self.stream.read_buf(&mut self.received).await? == 0 {
                bail!("Redis has closed the connection");
            }
        }
    }

    /// Sends a command and waits for its reply.
    pub(crate) async fn call(&mut self, command: &[u8]) -> anyhow::Result<Answer> {
        self.push(command);
        self.flush().await?;
        self.answer().await
    }
}

/// Parses the first reply in `bytes` and returns it with its length, or `None` if it is incomplete.
fn parse(bytes: &[u8]) -> anyhow::Result<Option<(Answer, usize)>> {
    let Some(end) = bytes.windows(2).position(|pair| pair == b"\r\n") else { return Ok(None) };
    let (Some(kind), rest) = (bytes.first(), end + 2) else { return Ok(None) };
    let line = std::str::from_utf8(&bytes[1..end]).context("the reply from Redis is not UTF-8")?;
    let number =
        || line.parse::<i64>().with_context(|| format!("expected a number from Redis, found `{line}`"));
    Ok(match kind {
        b'+' => Some((Answer::Text(Bytes::copy_from_slice(line.as_bytes())), rest)),
        b':' => Some((Answer::Number(number()?), rest)),
        b'-' => bail!("error from Redis: {line}"),
        b'$' | b'*' if number()? < 0 => Some((Answer::None, rest)),
        b'$' => {
            let until = rest + usize::try_from(number()?)?;
            (bytes.len() >= until + 2)
                .then(|| (Answer::Text(Bytes::copy_from_slice(&bytes[rest..until])), until + 2))
        }
        b'*' => {
            let (mut list, mut at) = (Vec::new(), rest);
            for _ in 0..number()? {
                let Some((answer, length)) = parse(&bytes[at..])? else { return Ok(None) };
                list.push(answer);
                at += length;
            }
            Some((Answer::List(list), at))
        }
        _ => bail!("unknown reply type from Redis: {line}"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_are_read_whole_or_not_at_all() {
        let text = |text: &str| Answer::Text(Bytes::copy_from_slice(text.as_bytes()));
        let cases: [(&str, Answer); 5] = [
            ("+OK\r\n", text("OK")),
            (":42\r\n", Answer::Number(42)),
            ("$4\r\na\r\nb\r\n", text("a\r\nb")),
            ("*-1\r\n", Answer::None),
            (
                "*2\r\n*1\r\n:1\r\n$0\r\n\r\n",
                Answer::List(vec![Answer::List(vec![Answer::Number(1)]), text("")]),
            ),
        ];
        for (sent, answer) in cases {
            assert_eq!(parse(sent.as_bytes()).unwrap(), Some((answer, sent.len())), "{sent:?}");
            for part in 0..sent.len() {
                assert_eq!(parse(&sent.as_bytes()[..part]).unwrap(), None, "{part} bytes of {sent:?}");
            }
        }
        assert!(parse(b"-ERR no\r\n").is_err());
    }
}
