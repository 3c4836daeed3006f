//! Bodies that are streamed to disk, because they are large and no stage reads them.

use std::{
    io::{self, BufRead as _, BufReader},
    path::Path,
    sync::Arc,
};

use dolomedes_document::{
    scan::{ContentType, DocumentKind},
    sitemap::is_sitemap,
};
use dolomedes_fetch::{FetchFailure, Overflow};
use dolomedes_rules::Page;
use dolomedes_sink::record::LargeBody;
use dolomedes_storage::spool::NewAttachment;
use http::HeaderMap;
use parking_lot::Mutex;
use sha1::{Digest as _, Sha1};
use tokio::task::block_in_place;
use url::Url;

/// Which bodies the stages of a visit read, so that they have to be in memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reads {
    Nothing,
    /// Pages, sitemaps, feeds and style sheets.
    Links,
    /// Also all text, and documents such as PDF files.
    Content,
}

impl Reads {
    pub(crate) fn includes(self, url: &Url, headers: &HeaderMap, start: &[u8]) -> bool {
        let content_type = ContentType::of(headers);
        let content_type = content_type.as_ref();
        let has_links = match DocumentKind::of(content_type, start) {
            DocumentKind::Html | DocumentKind::Xhtml | DocumentKind::Sitemap | DocumentKind::Feed => true,
            _ if content_type
                .is_some_and(|it| matches!(&*it.essence, "text/css" | "application/feed+json")) =>
            {
                true
            }
            _ => is_sitemap(start) || url.path().ends_with("/llms.txt"),
        };
        match self {
            Self::Nothing => false,
            Self::Links => has_links,
            Self::Content => has_links || Page { url, content_type, body: start }.has_text(),
        }
    }
}

/// What becomes of a visit's body if it is large.
#[derive(Clone, Debug)]
pub(crate) struct Streaming {
    /// The directory of the spool.
    pub spool: Arc<Path>,
    pub reads: Reads,
    /// Whether a sink needs its bytes. Otherwise they are only hashed.
    pub is_stored: bool,
    /// Whether only its start is read.
    pub is_cut: bool,
    /// Where a body is cut that has to be in memory.
    pub max_held_bytes: u64,
}

/// A streamed body. Its methods wait for the disk.
#[derive(Debug)]
pub(crate) struct StreamedBody {
    spool: Arc<Path>,
    file: Option<NewAttachment>,
    length: u64,
    blake3: blake3::Hasher,
    sha1: Sha1,
    crc: crc32fast::Hasher,
    /// The timeout that has ended it.
    pub timeout: Option<FetchFailure>,
}

impl StreamedBody {
    /// A body that begins with `bytes`.
    pub(crate) fn create(streaming: &Streaming, bytes: &[u8]) -> io::Result<Box<Self>> {
        let spool = &streaming.spool;
        let file = streaming.is_stored.then(|| NewAttachment::create(spool)).transpose();
        let mut body = Box::new(Self {
            spool: spool.clone(),
            file: file.map_err(|error| explain(spool, &error))?,
            length: 0,
            blake3: blake3::Hasher::new(),
            sha1: Sha1::new(),
            crc: crc32fast::Hasher::new(),
            timeout: None,
        });
        body.append(bytes)?;
        Ok(body)
    }

    pub(crate) fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.length += bytes.len() as u64;
        block_in_place(|| {
            self.blake3.update(bytes);
            let Some(file) = &mut self.file else { return Ok(()) };
            self.sha1.update(bytes);
            self.crc.update(bytes);
            file.append(bytes).map_err(|error| explain(&self.spool, &error))
        })
    }

    /// Appends a body that is stored.
    pub(crate) fn join(&mut self, part: &Self) -> io::Result<()> {
        let file = part.file.as_ref().ok_or(io::ErrorKind::NotFound)?.open()?;
        let mut input = BufReader::with_capacity(1 << 20, file);
        block_in_place(|| {
            while let bytes @ [_, ..] = input.fill_buf()? {
                let count = bytes.len();
                self.append(bytes)?;
                input.consume(count);
            }
            Ok(())
        })
    }

    pub(crate) fn digest(&self) -> blake3::Hash {
        self.blake3.finalize()
    }

    /// Makes it durable.
    pub(crate) fn sync(&self) -> io::Result<()> {
        let Some(file) = &self.file else { return Ok(()) };
        block_in_place(|| file.sync()).map_err(|error| explain(&self.spool, &error))
    }

    /// What its record needs, if it is stored.
    pub(crate) fn into_attachment(self) -> Option<(LargeBody, Arc<NewAttachment>)> {
        let body =
            LargeBody { length: self.length, crc: self.crc.finalize(), sha1: self.sha1.finalize().to_vec() };
        Some((body, Arc::new(self.file?)))
    }
}

fn explain(spool: &Path, error: &io::Error) -> io::Error {
    let text =
        format!("cannot store the body in `{}`: {error}; make room, or lower --max-body", spool.display());
    io::Error::new(error.kind(), text)
}

/// Takes the body of one exchange from the fetcher.
pub(crate) struct Receiver {
    url: Url,
    streaming: Streaming,
    pub(crate) body: Mutex<Option<Box<StreamedBody>>>,
}

impl Receiver {
    pub(crate) fn new(url: Url, streaming: Streaming) -> Self {
        Self { url, streaming, body: Mutex::default() }
    }
}

impl Overflow for Receiver {
    fn accepts(&self, headers: &HeaderMap, start: &[u8]) -> bool {
        !self.streaming.reads.includes(&self.url, headers, start)
    }

    fn wants_rest(&self, headers: &HeaderMap, start: &[u8]) -> bool {
        !self.streaming.is_cut || !self.accepts(headers, start)
    }

    fn max_held_bytes(&self) -> u64 {
        self.streaming.max_held_bytes
    }

    fn write(&self, bytes: &[u8]) -> io::Result<()> {
        let mut body = self.body.lock();
        match &mut *body {
            Some(body) => body.append(bytes)?,
            None => *body = Some(StreamedBody::create(&self.streaming, bytes)?),
        }
        Ok(())
    }

    fn timed_out(&self, failure: FetchFailure) {
        if let Some(body) = &mut *self.body.lock() {
            body.timeout = Some(failure);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_no_stage_reads_is_streamed() {
        let url = Url::parse("http://a.test/file").unwrap();
        for (media_type, start, for_links, for_content) in [
            ("text/html", "<p>", true, true),
            ("application/octet-stream", "<?xml version='1.0'?><urlset>", true, true),
            ("text/csv", "a,b", false, true),
            ("application/json", "{", false, true),
            ("application/octet-stream", "%PDF-1.7", false, true),
            ("video/mp4", "\0\0", false, false),
        ] {
            let headers = HeaderMap::from_iter([(http::header::CONTENT_TYPE, media_type.parse().unwrap())]);
            let found = [Reads::Nothing, Reads::Links, Reads::Content]
                .map(|reads| reads.includes(&url, &headers, start.as_bytes()));
            assert_eq!(found, [false, for_links, for_content], "{media_type} {start}");
        }
    }
}
