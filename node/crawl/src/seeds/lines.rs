//! Splits a byte stream into numbered lines of bounded length. The first bytes tell gzip, XLSX and UTF-16.

use std::io::{self, BufRead, BufReader, Cursor, Read};

use anyhow::{bail, ensure};
use encoding_rs_io::DecodeReaderBytes;
use flate2::read::MultiGzDecoder;

/// Longer lines are reported and skipped.
pub(super) const MAX_LINE_BYTES: usize = 64 << 10;
/// A line of this length ends the input with an error, so that an endless one is not read forever.
const MAX_SKIPPED_BYTES: usize = 16 << 20;
/// Signatures of formats that are mistaken for seed files.
const UNSUPPORTED: [(&[u8], &str); 4] = [
    (b"\xd0\xcf\x11\xe0", "an Office document"),
    (b"\x28\xb5\x2f\xfd", "compressed with zstd"),
    (b"\xfd7zX", "compressed with xz"),
    (b"BZh9", "compressed with bzip2"),
];

pub(super) type Input = Box<dyn Read + Send>;

/// A line without its terminator. Invalid UTF-8 is replaced with U+FFFD.
pub(super) struct Line {
    pub number: u64,
    /// `None` if the line is longer than [`MAX_LINE_BYTES`].
    pub text: Option<String>,
}

pub(super) struct Lines {
    input: BufReader<Input>,
    number: u64,
    after_cr: bool,
    /// A terminal signals the end of input only once.
    ended: bool,
}

impl Lines {
    pub(super) fn new(input: Input) -> anyhow::Result<Self> {
        let (mut magic, mut input) = peek(input)?;
        if magic.starts_with(b"\x1f\x8b") {
            (magic, input) = peek(Box::new(MultiGzDecoder::new(input)))?;
        }
        if magic.starts_with(b"PK\x03\x04") {
            (magic, input) = peek(Box::new(io::Cursor::new(super::workbook::to_csv(input)?)))?;
        }
        if let Some((_, format)) = UNSUPPORTED.iter().find(|(signature, _)| magic == *signature) {
            bail!("it is {format}; convert it to plain text or CSV (gzip is also accepted)");
        }
        let (start, text) = peek(Box::new(DecodeReaderBytes::new(input)))?;
        ensure!(!start.contains(&0), "it is binary, or UTF-16 without a byte order mark; save it as UTF-8");
        Ok(Self { input: BufReader::new(text), number: 0, after_cr: false, ended: false })
    }

    /// Reads the next line. LF, CRLF and CR all end a line.
    pub(super) fn read(&mut self) -> anyhow::Result<Option<Line>> {
        if self.ended {
            return Ok(None);
        }
        let (mut bytes, mut length) = (Vec::new(), 0);
        loop {
            let buffer = match self.input.fill_buf() {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => bail!("the input is damaged or unreadable after line {}: {error}", self.number),
                Ok([]) => {
                    self.ended = true;
                    if length == 0 {
                        return Ok(None);
                    }
                    break;
                }
                Ok(buffer) => buffer,
            };
            if std::mem::take(&mut self.after_cr) && buffer[0] == b'\n' {
                self.input.consume(1);
                continue;
            }
            let end = memchr::memchr2(b'\n', b'\r', buffer);
            let taken = end.unwrap_or(buffer.len());
            length += taken;
            ensure!(
                length <= MAX_SKIPPED_BYTES,
                "line {} is longer than {} MiB; expected text with one URL per line",
                self.number + 1,
                MAX_SKIPPED_BYTES >> 20
            );
            if length <= MAX_LINE_BYTES {
                bytes.extend_from_slice(&buffer[..taken]);
            }
            self.after_cr = buffer.get(taken) == Some(&b'\r');
            self.input.consume(taken + usize::from(end.is_some()));
            if end.is_some() {
                break;
            }
        }
        self.number += 1;
        let text = (length <= MAX_LINE_BYTES).then(|| String::from_utf8_lossy_owned(bytes));
        Ok(Some(Line { number: self.number, text }))
    }
}

/// Returns the first four bytes, and a reader that still includes them.
fn peek(mut input: Input) -> io::Result<(Vec<u8>, Input)> {
    let mut magic = Vec::new();
    input.by_ref().take(4).read_to_end(&mut magic)?;
    Ok((magic.clone(), Box::new(Cursor::new(magic).chain(input))))
}
