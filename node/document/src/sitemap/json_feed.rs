//! Finds the addresses in JSON Feed 1 and 1.1.

use std::{fmt, sync::LazyLock};

use regex::bytes::Regex;
use serde::{
    Deserialize, Deserializer as _,
    de::{IgnoredAny, SeqAccess, Visitor},
};
use serde_json::value::RawValue;

use super::{
    Output, SitemapCap,
    feed::{Entry, Rank, is_web_url},
};

/// How far from either end of the file its `version` is looked for. It is last if the keys are sorted.
const VERSION_BYTES: usize = 4 << 10;

/// Values stay raw, so that one of a wrong type costs at most its own entry.
type Raw<'a> = Option<&'a RawValue>;

#[derive(Deserialize)]
struct Feed<'a> {
    #[serde(borrow)]
    items: &'a RawValue,
    next_url: Raw<'a>,
}

/// An item or attachment.
#[derive(Deserialize)]
struct Item<'a> {
    #[serde(borrow)]
    id: Raw<'a>,
    url: Raw<'a>,
    external_url: Raw<'a>,
    date_modified: Raw<'a>,
    date_published: Raw<'a>,
    attachments: Raw<'a>,
    content_html: Option<IgnoredAny>,
    content_text: Option<IgnoredAny>,
}

pub(super) fn is_one(file: &[u8]) -> bool {
    static VERSION: LazyLock<Option<Regex>> =
        LazyLock::new(|| Regex::new(r#"(?-u)"version"\s*:\s*"https?:[\\/]+jsonfeed\.org\\?/version"#).ok());
    let file = file.trim_prefix(b"\xef\xbb\xbf").trim_ascii();
    let head = &file[..file.len().min(VERSION_BYTES)];
    let tail = &file[file.len().saturating_sub(VERSION_BYTES)..];
    file.starts_with(b"{") && VERSION.as_ref().is_some_and(|it| it.is_match(head) || it.is_match(tail))
}

pub(super) fn read(file: &str, output: &mut Output<'_>) {
    if file.len() as u64 > output.limits.max_bytes {
        output.cap = Some(SitemapCap::Bytes);
        return;
    }
    let Ok(feed) = serde_json::from_str::<Feed<'_>>(file) else { return output.error() };
    for_each(feed.items, output, &mut read_item);
    output.alternate(text(feed.next_url).unwrap_or_default());
}

fn read_item(item: Item<'_>, output: &mut Output<'_>) {
    let mut entry = Entry::default();
    entry.date = text(item.date_modified).or_else(|| text(item.date_published));
    entry.has_text = item.url.is_none() && item.content_html.or(item.content_text).is_some();
    entry.offer(Rank::Link, text(item.url).unwrap_or_default());
    entry.offer(Rank::Permalink, text(item.id).filter(|id| is_web_url(id)).unwrap_or_default());
    entry.offer(Rank::Guess, text(item.external_url).unwrap_or_default());
    if let Some(attachments) = item.attachments {
        for_each(attachments, output, &mut |file, output| {
            entry.enclose(text(file.url).unwrap_or_default(), output)
        });
    }
    entry.finish(output);
}

fn text(value: Raw<'_>) -> Option<String> {
    serde_json::from_str(value?.get()).ok()
}

/// Visits the objects of a list without holding them all.
fn for_each(list: &RawValue, output: &mut Output<'_>, visit: &mut dyn FnMut(Item<'_>, &mut Output<'_>)) {
    let each = Each(|element: &RawValue| match serde_json::from_str(element.get()) {
        _ if output.is_full() => {}
        Ok(item) => visit(item, output),
        Err(_) => output.error(),
    });
    if serde_json::Deserializer::from_str(list.get()).deserialize_seq(each).is_err() {
        output.error();
    }
}

struct Each<F>(F);

impl<'de, F: FnMut(&RawValue)> Visitor<'de> for Each<F> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut list: A) -> Result<(), A::Error> {
        while let Some(element) = list.next_element()? {
            self.0(element);
        }
        Ok(())
    }
}
