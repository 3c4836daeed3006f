//! What rules ask of a browser: whether to render, the steps, and the JSON replies to keep.

use std::{collections::HashMap, fmt, time::Duration};

use dolomedes_page::document::{Format, Page};
use serde::{Deserialize, Serialize};

use super::{Extraction, Follow, Request, RuleError, RuleSet};

/// The attribute of the `script` elements that hold replies. Its value is the reply's URL.
const REPLY_ATTRIBUTE: &str = "data-dolomedes-reply";

/// When to run a page's JavaScript.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum, Serialize, Deserialize,
)]
#[serde(rename_all = "lowercase")]
pub enum RenderMode {
    /// Read the HTML as it was fetched.
    #[default]
    Never,
    /// Render where that adds text, links or required fields.
    Auto,
    /// Render every HTML page.
    Always,
}

/// Something to do on a page before it is read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Wait for an element.
    Wait {
        /// Its selector.
        css: String,
        /// `None`: until the page's deadline.
        timeout: Option<Duration>,
    },
    /// Let this much time pass.
    Sleep(Duration),
    /// Scroll to the end until the page stops growing.
    Scroll {
        /// How often at most.
        max: u32,
    },
    /// Click an element until it is gone.
    Click {
        /// Its selector.
        css: String,
        /// What its text must contain.
        text: Option<String>,
        /// How often at most.
        max: u32,
    },
}

impl Step {
    /// Reads one in the syntax of a rule file.
    pub fn parse(text: &str) -> Result<Self, RuleError> {
        crate::compile::step(&crate::yaml::Yaml::parse(text)?)
    }

    /// The time that it takes on purpose, which the page's deadline does not include.
    pub fn sleep(&self) -> Duration {
        if let Self::Sleep(time) = self { *time } else { Duration::ZERO }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Wait { css, .. } => write!(f, "wait: {css}"),
            Self::Sleep(time) => write!(f, "sleep: {time:?}"),
            Self::Scroll { .. } => f.write_str("scroll: end"),
            Self::Click { css, text: None, .. } => write!(f, "click: {css}"),
            Self::Click { css, text: Some(text), .. } => write!(f, "click: {css}, text: {text}"),
        }
    }
}

/// What one rule, or all rules of a page, ask for.
#[derive(Clone, Debug, Default)]
pub struct Rendering {
    /// `None` leaves it to the options.
    pub mode: Option<RenderMode>,
    /// In the order of the file.
    pub steps: Vec<Step>,
    /// The replies whose URL contains one of these texts are kept.
    pub replies: Vec<String>,
}

impl RuleSet {
    /// Whether a rule may need a browser.
    pub fn renders(&self) -> bool {
        self.rules.iter().any(|rule| rule.rendering.mode > Some(RenderMode::Never))
    }

    /// What the rules of an HTML page ask for. The mode that renders most wins, and rules with the same steps share them.
    pub fn rendering(&self, page: &Page<'_>, request: &Request) -> Rendering {
        let mut all = Rendering::default();
        for rule in self.rules.iter().filter(|rule| rule.rendering.mode.is_some()) {
            if rule.applies(page, Format::Html, request) {
                let Rendering { mode, steps, replies } = &rule.rendering;
                all.mode = all.mode.max(*mode);
                let new: Vec<Step> = steps.iter().filter(|step| !all.steps.contains(step)).cloned().collect();
                all.steps.extend(new);
                all.replies.extend_from_slice(replies);
            }
        }
        all
    }
}

impl Extraction {
    /// Without a browser, the routes of a URL are one page. It gets their highest priority.
    pub fn drop_routes(&mut self) {
        let mut positions = HashMap::new();
        for Follow { mut url, priority } in std::mem::take(&mut self.follow) {
            url.set_fragment(None);
            let at = *positions.entry(url.clone()).or_insert(self.follow.len());
            match self.follow.get_mut(at) {
                Some(known) => known.priority = known.priority.max(priority),
                None => self.follow.push(Follow { url, priority }),
            }
        }
    }
}

/// The CSS selector of the replies whose URL contains `text`.
pub(super) fn reply_selector(text: &str) -> String {
    let escaped = percent_encoding::utf8_percent_encode(text, percent_encoding::CONTROLS).to_string();
    // Sites write their hex digits in either case.
    let flag = if escaped.contains('%') { " i" } else { "" };
    let mut quoted = String::new();
    // Writing to a string cannot fail.
    let _ = cssparser::serialize_string(&escaped, &mut quoted);
    format!("script[{REPLY_ATTRIBUTE}*={quoted}{flag}]")
}

/// Appends a JSON reply to a rendered page, so that it is archived, saved and read with the page.
pub fn append_reply(html: &mut String, url: &url::Url, json: &str) {
    // A URL has no quotation mark, and JSON has a `<` only inside its strings.
    let (url, json) = (url.as_str().replace('&', "&amp;"), json.replace('<', "\\u003c"));
    html.push_str(&format!("<script type=\"application/json\" {REPLY_ATTRIBUTE}=\"{url}\">{json}</script>"));
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_rule_reads_the_replies_that_it_names() {
        let text =
            r#"rules: [{name: a, each: {reply: 'api?x="&copy=', json: "$[*]"}, fields: {v: {json: $}}}]"#;
        let rules = RuleSet::parse(&text.replace("x=\"", "x=1")).unwrap();
        let mut html = "<html><body></body></html>".to_owned();
        for (tail, reply) in
            [("api?x=1&copy=1", r#"["</script><!--"]"#), ("other", "[0]"), ("api?x=1&copy=2", "[2]")]
        {
            append_reply(&mut html, &format!("http://a.test/{tail}").parse().unwrap(), reply);
        }
        let page =
            Page { url: &"http://a.test/".parse().unwrap(), content_type: None, body: html.as_bytes() };
        let values: Vec<_> =
            crate::extract(&page, Some(&rules), None).items.iter().map(|it| json!(it.data)).collect();
        assert_eq!(values, [json!({"v": "</script><!--"}), json!({"v": 2})]);
        assert_eq!(rules.rendering(&page, &Request::default()).mode, Some(RenderMode::Always));
    }

    #[test]
    fn without_a_browser_the_routes_of_a_url_are_one_link() {
        let rules =
            RuleSet::parse("rules: [{name: a, follow: [{css: a}, {css: a.b, priority: 7}]}]").unwrap();
        let body = b"<html><a href=/x#/a></a><a class=b href=/x#!b></a>";
        let page = Page { url: &"http://a.test/".parse().unwrap(), content_type: None, body };
        let links = crate::extract(&page, Some(&rules), None).follow;
        assert_eq!(
            links.iter().map(|it| (it.url.as_str(), it.priority)).collect::<Vec<_>>(),
            [("http://a.test/x", Some(7))]
        );
    }

    #[test]
    fn mistakes_are_named() {
        for (keys, expected) in [
            ("render: sometimes", "`never`, `auto` or `always`"),
            ("render: never, steps: [{wait: a}]", "need a browser"),
            ("steps: [{wait: 'a:contains(x)'}]", "`text:`"),
            ("steps: [{click: a, max: 0}]", "1 to"),
            ("steps: [{wait: a, max: 3}]", "`max`"),
            ("steps: [{wait: a, timeout: soon}]", "10s"),
            ("steps: [{scroll: top}]", "`scroll: end`"),
            ("steps: [{type: a}]", "`wait`, `sleep`, `scroll` or `click`"),
            ("each: {reply: /api}", "`json:`"),
        ] {
            let error = RuleSet::parse(&format!("rules: [{{name: a, {keys}, fields: {{a: {{css: a}}}}}}]"))
                .unwrap_err();
            assert!(error.to_string().contains(expected), "{keys}: {error}");
        }
    }
}
