//! The usage that a host states for its paths, in robots.txt and in tdmrep.json. A core.

use dolomedes_document::usage::{Purpose, Usage};
use robotxt::Robots;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use url::Url;

use crate::literals;

/// Where a rule comes from. The rules of one source compete with each other, and the results of all sources add up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Source {
    ContentSignal,
    ContentUsage,
    Tdmrep,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Rule {
    source: Source,
    pattern: String,
    usage: Usage,
    /// It disallows the paths that match.
    matcher: Robots,
}

/// What a host says about the use of its pages.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UsageRules(Vec<Rule>);

impl UsageRules {
    fn push(&mut self, source: Source, pattern: &str, usage: Usage) {
        let mut text = b"user-agent:*\ndisallow:".to_vec();
        literals::push_pattern(&mut text, pattern.as_bytes());
        let matcher = Robots::parse(&text, robotxt::ANY_AGENT);
        self.0.push(Rule { source, pattern: pattern.to_owned(), usage, matcher });
    }

    /// Adds the value of a line of robots.txt, which may begin with a path.
    pub(super) fn add_line(&mut self, source: Source, value: &str) {
        let (pattern, statement) = if value.starts_with('/') {
            value.split_once([' ', '\t']).unwrap_or((value, ""))
        } else {
            ("/", value)
        };
        self.push(source, pattern, Usage::parse(statement));
    }

    /// Adds the rules of tdmrep.json. Another file, such as the page that a site has for every URL, adds none.
    pub fn add_tdmrep(&mut self, file: &[u8]) -> serde_json::Result<()> {
        let text = encoding_rs::UTF_8.decode(file).0;
        if !text.contains("\"tdm-reservation\"") || !text.trim_start().starts_with(['[', '{']) {
            return Ok(());
        }
        let rules = match serde_json::from_str(&text)? {
            Value::Array(rules) => rules,
            rule => vec![rule],
        };
        for rule in rules {
            let mut usage = Usage::default();
            usage.set_tdm_reservation(rule["tdm-reservation"].to_string().trim_matches('"'));
            let location = rule["location"].as_str().unwrap_or_default().replace(char::is_control, "");
            self.push(Source::Tdmrep, &format!("/{}", location.trim_start_matches('/')), usage);
        }
        Ok(())
    }

    /// In robots.txt the longest patterns that match count, and in tdmrep.json the first.
    pub fn of(&self, url: &Url) -> Usage {
        let url = &*literals::in_url(url);
        let matching =
            |source| self.0.iter().filter(move |rule| rule.source == source && !rule.matcher.is_allowed(url));
        let mut usage = matching(Source::Tdmrep).next().map_or_default(|rule| rule.usage);
        for source in [Source::ContentSignal, Source::ContentUsage] {
            let longest = matching(source).map(|rule| rule.pattern.len()).max();
            for rule in matching(source).filter(|rule| Some(rule.pattern.len()) == longest) {
                usage.add(rule.usage);
            }
        }
        usage
    }

    /// Whether no page of the host can be used. A page may lift the reservation of tdmrep.json, but not one of robots.txt.
    pub fn reserve_all(&self, purposes: &[Purpose]) -> bool {
        [Source::ContentSignal, Source::ContentUsage].into_iter().any(|source| {
            let rules = || self.0.iter().filter(|rule| rule.source == source);
            rules().any(|rule| rule.pattern == "/")
                && rules().all(|rule| rule.usage.reserves(purposes, false))
        })
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.0.iter().map(|rule| size_of::<Rule>() + 2 * rule.pattern.len() + 64).sum()
    }

    /// `None` if there are no rules.
    pub fn encode(&self) -> Option<Vec<u8>> {
        if self.0.is_empty() {
            return None;
        }
        serde_json::to_vec(&Vec::from_iter(
            self.0.iter().map(|rule| (rule.source, &rule.pattern, rule.usage)),
        ))
        .ok()
    }

    /// Reads what [`Self::encode`] has written.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut rules = Self::default();
        for (source, pattern, usage) in serde_json::from_slice::<Vec<(Source, String, Usage)>>(bytes).ok()? {
            rules.push(source, &pattern, usage);
        }
        Some(rules)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RobotsRules;

    #[test]
    fn the_longest_rules_of_our_group_count() {
        for (file, is_reserved) in [
            ("Content-Signal: search=yes,ai-train=no", true),
            ("User-agent: *\nContent-Usage: train-ai=n\nContent-Usage: /a/ train-ai=y", false),
            ("User-agent: *\nContent-Usage: /*.pdf$ train-ai=n\nContent-Usage: /*.pdf$ train-ai=y", true),
            ("User-agent: *\nContent-Signal: ai-train=no\nContent-Usage: /a/ train-ai=y", true),
            ("User-agent: *\nContent-Usage: train-ai=y\nUser-agent: other\nContent-Usage: train-ai=n", false),
            ("User-agent: *\nContent-Usage: train-ai=n\nUser-agent: ours\nAllow: /", false),
            ("User-agent: ours\nUser-agent: other\ncontent-usage : train-ai=n # all", true),
        ] {
            let rules = RobotsRules::parse(file.as_bytes(), false, "ours", None).usage;
            let usage = rules.of(&"http://a.test/a/b.pdf".parse().unwrap());
            assert_eq!(usage.reserves(&[Purpose::AiTrain], false), is_reserved, "{file}");
            assert_eq!(rules.encode().and_then(|it| UsageRules::decode(&it)).unwrap_or_default(), rules);
        }
    }
}
