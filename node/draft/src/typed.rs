//! The rule for a page that declares its product, article or other typed item.

use dolomedes_page::{
    declared::Subject,
    document::Document,
    typed::{Extract, ID, KINDS, SOURCES},
};

use super::outline::Rule;

pub(super) fn rule(document: &Document<'_>) -> Option<Rule> {
    for kind in KINDS {
        let extract = Extract::parse(kind.name).ok()?;
        let is_declared = !Subject::of(document, kind.class).entities.is_empty();
        let Some(item) = is_declared.then(|| document.typed_item(extract)).flatten() else { continue };

        let names = extract
            .columns()
            .into_iter()
            .map(|column| column.name)
            .filter(|name| ![ID, SOURCES].contains(name));
        let samples = names.filter_map(|name| Some(format!("{name}: {}", item.get(name)?))).collect();
        return Some(Rule {
            name: kind.name.into(),
            comment: format!("The {} that the page declares.", kind.name),
            extract: Some((kind.name, samples)),
            ..Rule::default()
        });
    }
    None
}
