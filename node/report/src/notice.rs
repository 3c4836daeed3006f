//! The message of `--notify` about one round. docs/recrawl.md describes it.

use std::collections::BTreeMap;

use dolomedes_document::url::AsWritten as _;
use dolomedes_netproto::wire::v1::ShortfallList;
use dolomedes_options::{options::NotifyOn, redact};
use dolomedes_results::{fault::shortfall::stops_at_budget, feed::Difference, record::Change};
use serde_json::{Value, json};

use crate::changes::Round;

/// The changes and shortfalls that a message lists, and the bytes of JSON that each kind may take.
const MAX_LISTED: usize = 10;
const MAX_LISTED_BYTES: usize = 5 << 10;
/// Discord takes 2,000 characters, and ntfy 4,096 bytes.
const MAX_TEXT_BYTES: usize = 1_900;
const MAX_VALUE_CHARS: usize = 60;
/// Discord's flag that keeps it from fetching previews.
const SUPPRESS_EMBEDS: u32 = 4;

/// What has changed in a round: items if the crawl has rules, and else pages.
#[derive(Default)]
struct Changes {
    counts: BTreeMap<Change, u64>,
    first: Vec<Difference>,
}

impl Changes {
    fn of(round: &Round) -> anyhow::Result<Self> {
        let mut changes = Self::default();
        let mut add = |difference: Difference| {
            *changes.counts.entry(difference.change).or_default() += 1;
            if changes.first.len() < MAX_LISTED {
                changes.first.push(Difference { diff: None, ..difference });
            }
            Ok(())
        };
        if round.has_items {
            round.items(&mut add)?
        } else {
            round.pages(&mut add)?
        }
        Ok(changes)
    }
}

/// A round that has ended.
pub struct Notice<'a> {
    /// That of the crawl or job.
    pub name: &'a str,
    /// Differs between any two results of it.
    pub stamp: &'a str,
    /// The verdict.
    pub verdict: &'a ShortfallList,
    /// `None` for the first. An error means that the changes are unknown.
    pub round: anyhow::Result<Option<Round>>,
}

impl Notice<'_> {
    /// The body to post, unless the round is not among the `wanted`.
    pub fn message(self, wanted: NotifyOn) -> Option<Value> {
        let is_complete = self.verdict.complete == Some(true);
        let changes = self.round.and_then(|round| {
            round.as_ref().map(|round| Ok((Changes::of(round)?, round.has_items))).transpose()
        });
        let (summary, changes, may_have_changed) = match changes {
            Ok(None) => ("this is its first round".to_owned(), Changes::default(), false),
            Ok(Some((changes, _))) if changes.counts.is_empty() => (
                if is_complete { "nothing has changed" } else { "no change was found in what could be read" }
                    .to_owned(),
                changes,
                false,
            ),
            Ok(Some((changes, has_items))) => {
                let counts = Vec::from_iter(
                    changes.counts.iter().map(|(change, count)| format!("{count} {}", change.as_str())),
                );
                (
                    format!("{}: {}", if has_items { "items" } else { "pages" }, counts.join(", ")),
                    changes,
                    true,
                )
            }
            Err(error) => (format!("its changes cannot be read: {error:#}"), Changes::default(), true),
        };
        let falls_short = !is_complete && !stops_at_budget(self.verdict);
        let is_wanted = match wanted {
            NotifyOn::All => true,
            NotifyOn::Changes => may_have_changed,
            NotifyOn::Incomplete => falls_short,
            NotifyOn::Both => may_have_changed || falls_short,
        };
        if !is_wanted {
            return None;
        }

        let verdict = if is_complete { "complete" } else { "incomplete" };
        let mut lines = vec![format!("{}: {verdict}; {summary}", self.name)];
        for shortfall in self.verdict.shortfalls.iter().take(3) {
            let example = if shortfall.url.is_empty() {
                String::new()
            } else {
                format!(" (at {})", path_of(&shortfall.url))
            };
            lines.push(format!(
                "{} {}: {}{example}",
                shortfall.count,
                shortfall.kind,
                redact::urls_in(&shortfall.cause).replace('`', "")
            ));
        }
        if !self.verdict.sites.is_empty() {
            let sites =
                self.verdict.sites.iter().take(MAX_LISTED).map(|it| format!("{} ({})", it.site, it.state));
            lines.push(format!("sites: {}", Vec::from_iter(sites).join(", ")));
        }
        lines.extend(changes.first.iter().map(describe));
        let text = text_of(&lines, changes.counts.values().sum::<u64>() > changes.first.len() as u64);
        let mut message = json!({
            "id": format!("{:032x}", dolomedes_results::page_key(&format!("{} {}", self.name, self.stamp))),
            "name": self.name,
            "complete": is_complete,
            "shortfalls": first_of(self.verdict.shortfalls.iter().map(|it| json!(it))),
            "counts": changes.counts,
            "changes": first_of(changes.first.iter().map(|it| json!(it))),
            "text": text,
            "content": text,
            "mrkdwn": false,
            "allowed_mentions": {"parse": []},
            "flags": SUPPRESS_EMBEDS,
        });
        mask_urls(&mut message);
        Some(message)
    }
}

/// Masks the secrets in every URL of a message or a report, wherever it stands.
pub(crate) fn mask_urls(value: &mut Value) {
    match value {
        Value::String(text) => *text = redact::urls_in(text),
        Value::Array(values) => values.iter_mut().for_each(mask_urls),
        Value::Object(members) => members.values_mut().for_each(mask_urls),
        _ => {}
    }
}

/// Those that fit into a message. An item's `data` goes first if it is too large.
fn first_of(values: impl Iterator<Item = Value>) -> Vec<Value> {
    let mut room = MAX_LISTED_BYTES;
    let mut listed = Vec::new();
    for mut value in values.take(MAX_LISTED) {
        if value.to_string().len() > MAX_LISTED_BYTES / MAX_LISTED
            && let Some(data) = value.get_mut("data")
        {
            *data = json!({});
        }
        if let Some(left) = room.checked_sub(value.to_string().len()) {
            room = left;
            listed.push(value);
        }
    }
    listed
}

fn text_of(lines: &[String], mut has_more: bool) -> String {
    let mut text = String::new();
    for line in lines {
        let line = inert(line.trim_end());
        if text.len() + line.len() >= MAX_TEXT_BYTES {
            has_more = true;
            if text.is_empty() {
                text += &line[..line.floor_char_boundary(MAX_TEXT_BYTES)];
            }
            break;
        }
        text += if text.is_empty() { "" } else { "\n" };
        text += &line;
    }
    if has_more { text + "\nand more" } else { text }
}

fn path_of(url: &str) -> String {
    url::Url::parse_as_written(&redact::url_and_query(url))
        .map_or(String::new(), |url| shorten(&url[url::Position::BeforePath..]))
}

fn shorten(text: &str) -> String {
    let mut chars = text.chars();
    let start = String::from_iter(chars.by_ref().take(MAX_VALUE_CHARS));
    if chars.next().is_some() { start + "…" } else { start }
}

fn show(value: &Value) -> String {
    shorten(&redact::urls_in(&value.as_str().map_or_else(|| value.to_string(), str::to_owned)))
}

/// As in `changed Oak desk: price 349 → 319`.
fn describe(difference: &Difference) -> String {
    let name = ["name", "title", "headline"]
        .iter()
        .find_map(|field| difference.data.get(*field).filter(|it| it.is_string()));
    let subject = name.map_or_else(|| path_of(&difference.url), show);
    let fields = difference
        .fields
        .iter()
        .take(3)
        .map(|(name, field)| format!("{name} {} → {}", show(&field.old), show(&field.new)));
    let fields = Vec::from_iter(fields).join(", ");
    format!("{} {subject}{}{fields}", difference.change.as_str(), if fields.is_empty() { "" } else { ": " })
}

/// Keeps a chat from taking any of the text for a mention, a link or markup. The services escape in different ways, so the
/// characters that begin those are replaced by their full-width forms.
fn inert(text: &str) -> String {
    let mut inert = String::new();
    let mut chars = text.chars().peekable();
    while let Some(c) = chars.next() {
        // Such a dot or colon may be that of a host name or a scheme.
        let is_joint =
            matches!(c, '.' | ':') && chars.peek().is_some_and(|next| next.is_alphabetic() || *next == '/');
        match c {
            _ if is_joint || "@#~<>[]&`*|\\".contains(c) => {
                inert.extend(char::from_u32(u32::from(c) + 0xFEE0))
            }
            _ if c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}') => {
                inert.push(' ')
            }
            _ => inert.push(c),
        }
    }
    inert.replace("robots．txt ", "robots.txt ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crawled_text_becomes_no_mention_and_no_link() {
        for (text, expected) in [
            ("Oak desk: price 3.50 → 19:30.", "Oak desk: price 3.50 → 19:30."),
            ("@everyone <!channel> ~sales", "＠everyone ＜!channel＞ ～sales"),
            ("[a](https://b.example) www.c.example", "［a］(https：//b．example) www．c．example"),
            ("one\n# two", "one ＃ two"),
        ] {
            assert_eq!(inert(text), expected);
        }
    }

    #[test]
    fn a_text_fits_every_service() {
        let text = text_of(&vec!["＠".repeat(200); 14], false);
        assert!(text.len() < 2_000 && text.ends_with("and more"), "{}", text.len());
    }
}
