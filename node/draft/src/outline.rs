//! The rules of a draft, their names and their YAML.

use std::collections::HashSet;

/// Fields of a rule, and characters of a name and of a comment.
pub(super) const MAX_FIELDS: usize = 32;
const MAX_NAME: usize = 40;
const MAX_COMMENT: usize = 80;

const HEADER: &str =
    "# A draft. The comment after a field is a value from the page. Rename or remove fields as you like.\n";
const FOLLOW_ONLY: &str = "# The crawl reads only the listings that you start it at, page by page.\nfollow-only: true\nsitemaps: false\n";

/// Selectors are held as YAML, such as `css: 'h3 > a'`.
#[derive(Default)]
pub(super) struct Rule {
    pub name: String,
    pub comment: String,
    /// The kind of its typed item, and that item's values. Such a rule has no fields of its own.
    pub extract: Option<(&'static str, Vec<String>)>,
    pub each: Option<String>,
    pub fields: Vec<Field>,
    pub follow: Option<String>,
    /// A condition that leaves out other kinds of pages.
    pub when: Option<String>,
    /// The CSS of its `expect.page`.
    pub marks: Option<String>,
    /// The regex for the URLs of its pages.
    pub url: Option<String>,
    /// The fields that identify an item.
    pub key: Vec<String>,
    /// The regexes for the links that lead only to other views of its items.
    pub views: Vec<String>,
    /// What the user should check.
    pub doubts: Vec<String>,
    /// Whether the crawl follows nothing but its pagination.
    pub is_listing: bool,
}

#[derive(Default)]
pub(super) struct Field {
    pub name: String,
    pub selector: String,
    pub all: bool,
    pub kind: Option<&'static str>,
    /// Whether numbers are written as in JSON, whatever the page's language.
    pub is_json: bool,
    /// The language in which the page writes numbers.
    pub locale: Option<String>,
    pub sample: String,
    /// Whether it is a quantity such as a price.
    pub is_amount: bool,
    /// Why it has no type.
    pub failure: Option<String>,
}

pub(super) fn write<'r>(rules: impl IntoIterator<Item = &'r Rule>) -> String {
    let rules = Vec::from_iter(rules);
    let scope = if rules.iter().any(|rule| rule.is_listing) { FOLLOW_ONLY } else { "" };
    let mut out = format!("{HEADER}{scope}");
    let views = Vec::from_iter(rules.iter().flat_map(|rule| &rule.views).map(|pattern| quote(pattern)));
    if !views.is_empty() {
        out += &format!(
            "# These links lead only to other views of an item or a listing.\nexclude:\n  - {}\n",
            views.join("\n  - ")
        );
    }
    out += "rules:";
    for rule in rules {
        out += &format!("\n  # {}\n  - name: {}\n", comment(&rule.comment), word(&rule.name));
        if let Some(url) = &rule.url {
            out += &format!("    match: {{url: {}}}  # Pages with such an address.\n", quote(url));
        }
        out.extend(rule.each.iter().map(|each| format!("    each: {{{each}}}\n")));
        if let Some((kind, samples)) = &rule.extract {
            out += &format!("    extract: {kind}  # Add `fields:` to change these, or for more.\n");
            out.extend(samples.iter().map(|sample| format!("    # {}\n", comment(sample))));
        } else {
            out += "    fields:\n";
        }
        for field in &rule.fields {
            out += &format!("      {}: {{{}", word(&field.name), field.selector);
            out.extend(field.all.then_some(", all: true"));
            out.extend(field.kind.map(|kind| format!(", type: {kind}")));
            out.extend((field.is_json && field.kind == Some("number")).then_some(", locale: en"));
            out.extend(field.locale.iter().map(|locale| format!(", locale: {}", quote(locale))));
            out += &format!("}}  # {}\n", comment(field.failure.as_ref().unwrap_or(&field.sample)));
        }
        if !rule.key.is_empty() {
            let names = Vec::from_iter(rule.key.iter().map(|name| word(name)));
            out += &format!("    key: [{}]  # One item for each value.\n", names.join(", "));
        }
        if let Some(css) = &rule.marks {
            out += &format!(
                "    expect: {{page: {{css: {}}}}}  # A page without any of these is an error page.\n",
                quote(css)
            );
        }
        if let Some(condition) = &rule.when {
            out += &format!("    when: {}  # Other pages give no item.\n", quote(condition));
        }
        out.extend(rule.follow.iter().map(|link| format!("    follow: [{{{link}}}]  # The next page.\n")));
    }
    out
}

/// The CSS of a selector that begins with some, and its further keys.
pub(super) fn split_css(selector: &str) -> Option<(&str, &str)> {
    let (css, options) = selector.strip_prefix("css: '")?.split_once('\'')?;
    // A doubled quote is a part of the CSS.
    (!options.starts_with('\'')).then_some((css, options))
}

/// Whether YAML or a terminal would treat the character as anything but text.
fn is_special(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}')
}

/// A YAML string.
pub(super) fn quote(text: &str) -> String {
    if text.contains(is_special) { escape(text, '"') } else { format!("'{}'", text.replace('\'', "''")) }
}

/// A string with the backslash escapes that JSONPath and YAML share.
pub(super) fn escape(text: &str, mark: char) -> String {
    let escaped = text.chars().map(|c| match c {
        _ if c == mark || c == '\\' => format!("\\{c}"),
        _ if is_special(c) => format!("\\u{:04X}", u32::from(c)),
        _ => c.into(),
    });
    format!("{mark}{}{mark}", escaped.collect::<String>())
}

/// A YAML string, without quotes if it is a plain word.
pub(super) fn word(text: &str) -> String {
    let is_keyword = ["null", "true", "false", "nan", "inf", "infinity"].contains(&&*text.to_lowercase());
    if is_identifier(text) && !is_keyword { text.into() } else { quote(text) }
}

pub(super) fn is_identifier(text: &str) -> bool {
    text.starts_with(char::is_alphabetic) && text.chars().all(|c| c.is_alphanumeric() || c == '_')
}

fn comment(text: &str) -> String {
    let mut chars = text.chars().map(|c| if is_special(c) { ' ' } else { c });
    let start: String = chars.by_ref().take(MAX_COMMENT).collect();
    format!("{}{}", start.trim_end(), if chars.next().is_some() { "..." } else { "" })
}

/// A name in snake case, which may be empty.
pub(super) fn name(text: &str) -> String {
    let (mut name, mut previous) = (String::new(), ' ');
    for c in text.chars().take(MAX_NAME) {
        if c.is_alphanumeric() {
            let starts_word = !previous.is_alphanumeric() || previous.is_lowercase() && c.is_uppercase();
            name.extend((starts_word && !name.is_empty()).then_some('_'));
            name.extend(c.to_lowercase());
        }
        previous = c;
    }
    name
}

/// Whether a name in snake case has one of the words, which are separated by spaces.
pub(super) fn mentions(name: &str, words: &str) -> bool {
    name.split('_').any(|part| words.split_ascii_whitespace().any(|word| word == part))
}

/// Numbers the names that repeat, and replaces empty ones.
pub(super) fn make_names_unique(rules: &mut [Rule]) {
    fn number<'n>(names: impl Iterator<Item = &'n mut String>, fallback: &str) {
        let mut taken = HashSet::new();
        for name in names {
            let stem = if name.is_empty() { fallback.into() } else { name.clone() };
            let numbered = (2..).map(|number| format!("{stem}_{number}"));
            *name = [stem.clone()]
                .into_iter()
                .chain(numbered)
                .find(|it| taken.insert(it.clone()))
                .unwrap_or_default();
        }
    }
    number(rules.iter_mut().map(|rule| &mut rule.name), "item");
    for rule in rules {
        number(rule.fields.iter_mut().map(|field| &mut field.name), "text");
    }
}
