//! The SimHash of a page's text, from its `content` or from the WARC files.

use std::{collections::HashMap, path::Path};

use dolomedes_document::{
    scan::{ContentType, DocumentKind},
    url::AsWritten as _,
};
use dolomedes_fetch::{Limits, decode_body};
use dolomedes_page::{
    content::{Content, ContentFormat},
    document::Page,
};
use dolomedes_results::Record;
use dolomedes_sink::{
    archive::{MAX_BODY, Reader},
    record::blake3_digest,
    sink::files_below,
};
use url::Url;

use super::{Progress, hash, simhash};

/// The SimHash of each archived page, by the hash of its `digest`.
#[derive(Default)]
pub(super) struct Texts(HashMap<u64, Option<u64>>);

impl Texts {
    /// Reads the WARC files below `out`. Damage ends a file, with a warning.
    pub(super) fn from_archives(
        out: &Path,
        warnings: &mut Vec<String>,
        progress: Progress<'_>,
    ) -> anyhow::Result<Self> {
        let mut texts = Self::default();
        for path in files_below(&out.join("warc"))? {
            if path.to_string_lossy().ends_with(".warc.gz")
                && let Err(error) = texts.add_archive(&path, progress)
            {
                warnings.push(format!("the rest of `{}` is not compared: {error:#}", path.display()));
            }
        }
        Ok(texts)
    }

    fn add_archive(&mut self, path: &Path, progress: Progress<'_>) -> anyhow::Result<()> {
        let mut reader = Reader::open(path)?;
        while let Some(capture) = reader.next_capture()? {
            let Some(body) = capture.body.filter(|_| capture.status == 200) else { continue };
            let limits = Limits { wire_bytes: MAX_BODY, decoded_bytes: MAX_BODY, ..Limits::default() };
            let (body, content_type) =
                (decode_body(&capture.headers, body, limits).0, ContentType::of(&capture.headers));
            if matches!(
                DocumentKind::of(content_type.as_ref(), &body),
                DocumentKind::Html | DocumentKind::Xhtml
            ) {
                let page = Page { url: &capture.url, content_type: content_type.as_ref(), body: &body };
                self.0.entry(hash(&blake3_digest(&body))).or_insert_with(|| of_html(&page));
                progress("archived pages read", self.0.len());
            }
        }
        Ok(())
    }

    /// Whether the text of a record is available.
    pub(super) fn has(&self, record: &Record) -> bool {
        record.content.is_some()
            || record.digest.as_ref().is_some_and(|digest| self.0.contains_key(&hash(digest)))
    }

    pub(super) fn simhash(&self, record: &Record) -> Option<u64> {
        if let Some(archived) = record.digest.as_ref().and_then(|digest| self.0.get(&hash(digest))) {
            return *archived;
        }
        let content = record.content.as_ref()?;
        if !content.trim_start().starts_with('<') {
            return simhash::of(content);
        }
        let html = http::HeaderValue::from_static("text/html; charset=utf-8");
        let content_type = ContentType::of(&[(http::header::CONTENT_TYPE, html)].into_iter().collect());
        of_html(&Page {
            url: &Url::parse_as_written(&record.url).ok()?,
            content_type: content_type.as_ref(),
            body: content.as_bytes(),
        })
    }
}

fn of_html(page: &Page<'_>) -> Option<u64> {
    simhash::of(&dolomedes_page::content::of(page, Content { format: ContentFormat::Text, main: true }).0?)
}
