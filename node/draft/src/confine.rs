//! Keeps a repaired rule to the pages of its items. A selector that is learnt from those alone, such as `h1`, would also give
//! a row for the basket and for each category.

use dolomedes_page::{content::tag, document::Page};
use dolomedes_rules::{RuleSet, extract, rule::Rule, yaml::Yaml};
use serde_json::Value;

use super::{
    css,
    learn::STRUCK_OUT,
    outline::{quote, split_css},
    own,
    repair::{Repair, keys_of, write},
    rewrite::flow,
    trial::{Trial, is_missing, with_root},
};

/// The enclosing elements of a value that are tried.
const MAX_LEVELS: usize = 8;

/// The repair of a rule that gives one item for each page.
pub(super) struct Confiner<'c> {
    /// The rule's place in its file, and what it was before the repair.
    pub position: usize,
    pub rule: &'c Rule,
    pub yaml: &'c Yaml,
    /// For a [`Trial`].
    pub settings: &'c str,
    /// At least one page that has an item.
    pub pages: &'c [Page<'c>],
    /// Pages that have none.
    pub others: &'c [Page<'c>],
}

impl Confiner<'_> {
    /// Binds the keys that were `learnt` for some fields to the item's element, if the old ones were bound, and if that changes
    /// none of their values.
    pub(super) fn bind(&self, learnt: Vec<(&str, &mut String)>) {
        let names = Vec::from_iter(self.rule.written_fields().map(|field| &*field.name));
        let mut selectors = Vec::from_iter(names.iter().map(|name| css_of(self.yaml, name)));
        if !selectors.iter().flatten().any(|css| css.trim().contains([' ', '>'])) {
            return;
        }

        let mut changed = Vec::new();
        for (name, keys) in learnt {
            let Some(at) = names.iter().position(|known| *known == name) else { continue };
            let was_guarded = selectors[at].as_ref().is_some_and(|old| old.contains(STRUCK_OUT));
            let guard = if was_guarded { format!(":not({STRUCK_OUT})") } else { String::new() };
            selectors[at] = split_css(keys).map(|(css, _)| css.to_owned() + &guard);
            changed.push((at, keys));
        }

        let selectors = Vec::from_iter(selectors.iter().map(Option::as_deref));
        let rest = [&self.pages[1..], self.others].concat();
        let Some(binding) = own::bind(&selectors, &self.pages[0], &rest) else { return };
        for (at, keys) in changed {
            let (Some(css), Some((_, options))) = (&binding.selectors[at], split_css(keys)) else { continue };
            let bound = format!("css: {}{options}", quote(css));
            if self.values(&bound, self.pages) == self.values(keys, self.pages) {
                *keys = bound;
            }
        }
    }

    /// Narrows the new selectors in `text` that give a row on another page. Where that is impossible, the field's result
    /// becomes a failure.
    pub(super) fn exclude_others(&self, text: &mut String, results: &mut Vec<Repair>) {
        let (Ok(set), Ok(file)) = (RuleSet::parse(text), Yaml::parse(text)) else { return };
        let Some(repaired) = file.list_at("rules").unwrap_or_default().get(self.position) else { return };
        let gives_row = |page: &Page<'_>| {
            extract(page, Some(&set), None).items.iter().any(|it| it.rule == self.rule.name)
        };
        let strays = Vec::from_iter(self.others.iter().copied().filter(gives_row));

        for (name, field) in repaired.get("fields").into_iter().flat_map(Yaml::entries) {
            let old = self.yaml.get("fields").and_then(|fields| fields.get(name));
            if old.is_none_or(|old| old.json() == field.json()) {
                continue;
            }

            let keys = keys_of(field);
            let stray = strays.iter().find(|page| self.gives_value(&keys, &[**page]));
            // The few other pages may have no heading, while many of the site's do.
            let is_wider = css_of(repaired, name).is_some_and(|new| is_tag(&new))
                && css_of(self.yaml, name).is_some_and(|old| !is_tag(&old));
            if stray.is_none() && !is_wider {
                continue;
            }

            let narrower = css_of(repaired, name).and_then(|css| self.narrow(field, &css, &strays));
            let is_written =
                narrower.is_some_and(|keys| write(text, self.position, &["fields", name], &keys).is_ok());
            if let Some(page) = stray.filter(|_| !is_written) {
                let reason = format!(
                    "{{{keys}}} also gives a row on {}, which has no item; give the rule a `match` or a `when`",
                    page.url
                );
                results.retain(|it| it.rule != self.rule.name || it.field != name);
                results.push(Repair::new(self.rule, name, Err(reason)));
            }
        }
    }

    /// The keys of `field` with a selector that gives the same values as its `css` for the items, and none on the `strays`.
    fn narrow(&self, field: &Yaml, css: &str, strays: &[Page<'_>]) -> Option<String> {
        let enclosing = self.pages.iter().find_map(|page| enclosing_elements(page, css))?;
        let marks = own::marks(self.pages, strays).map(|marks| format!("html:has({marks})"));

        let options = field.entries().filter(|(key, _)| *key != "css");
        let options =
            String::from_iter(options.map(|(key, value)| format!(", {key}: {}", flow(&value.json()))));
        let wanted = self.values(&keys_of(field), self.pages);
        for outer in enclosing.into_iter().chain(marks) {
            let keys = format!("css: {}{options}", quote(&format!("{outer} {css}")));
            if self.values(&keys, self.pages) == wanted && !self.gives_value(&keys, strays) {
                return Some(keys);
            }
        }
        None
    }

    fn values(&self, keys: &str, pages: &[Page<'_>]) -> Option<Vec<Option<Value>>> {
        let trial = Trial::new(self.settings, None, &[keys.to_owned()])?;
        let value = |page| trial.rows(page).into_iter().flatten().find(|value| !is_missing(value));
        Some(pages.iter().map(value).collect())
    }

    fn gives_value(&self, keys: &str, pages: &[Page<'_>]) -> bool {
        self.values(keys, pages).is_some_and(|values| values.iter().any(Option::is_some))
    }
}

fn css_of(rule: &Yaml, field: &str) -> Option<String> {
    rule.get("fields")?.get(field)?.get("css")?.json().as_str().map(str::to_owned)
}

fn is_tag(css: &str) -> bool {
    css.trim().bytes().all(|byte| byte.is_ascii_alphanumeric())
}

/// The selectors of the named elements around the first match of `css`, from the inside out.
fn enclosing_elements(page: &Page<'_>, css: &str) -> Option<Vec<String>> {
    with_root(page, |document, root| {
        let root = document.as_html(&root)?;
        let around = css::select(document, root, css).first()?.ancestors().take(MAX_LEVELS);
        let around = around.take_while(|it| !matches!(tag(it.value()), "body" | "html"));
        Some(around.filter_map(|element| own::unique_step(document, root, element)).collect())
    })?
}
