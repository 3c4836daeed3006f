//! Compiles a rule's `expect`.

use dolomedes_page::spelling::unknown;

use super::{Scope, non_empty};
use crate::{
    expect::Expect,
    yaml::{Result, Yaml},
};

impl Scope {
    /// `fields` are those of the items that the rule writes, if they are known. `has_pages`: it has `paginate` or a cursor.
    pub(super) fn expect(&self, rule: &Yaml, fields: Option<&[&str]>, has_pages: bool) -> Result<Expect> {
        let mut expect = Expect::default();
        if let Some(total) = rule.get("paginate").and_then(|paginate| paginate.get("total")) {
            expect.total = non_empty(self.sources(total, &[])?, total)?;
        }
        let Some(yaml) = rule.get("expect") else { return Ok(expect) };
        yaml.check_keys(&["page", "total", "items", "filled"])?;
        if let Some(page) = yaml.get("page") {
            expect.page = non_empty(self.sources(page, &[])?, page)?;
        }
        if let Some(total) = yaml.get("total") {
            if !expect.total.is_empty() {
                return Err(total.error("`paginate` has a `total` already, which is checked too; remove one"));
            }
            if !has_pages {
                return Err(
                    total.error("`total` counts the entries of a listing; add `paginate` or a cursor")
                );
            }
            expect.total = non_empty(self.sources(total, &[])?, total)?;
        }
        if fields.is_some_and(<[_]>::is_empty) {
            super::forbid(yaml, &["items", "filled"], "applies to a rule that writes items; move it there")?;
        }
        if let Some(items) = yaml.get("items") {
            items.check_keys(&["min", "max"])?;
            let min = items.integer_at("min", 0..=i64::MAX)?;
            let max = items.integer_at("max", min.unwrap_or(0)..=i64::MAX)?;
            expect.bounds.min_items = min.map(i64::unsigned_abs);
            expect.bounds.max_items = max.map(i64::unsigned_abs);
        }
        if let Some(filled) = yaml.get("filled") {
            if filled.entries().next().is_none() {
                return Err(filled.error("expected a mapping such as `{price: 90%}`"));
            }
            for (name, value) in filled.entries() {
                if let Some(fields) = fields.filter(|fields| !fields.contains(&name)) {
                    return Err(value.error(unknown("field", name, fields)));
                }
                let share =
                    share(&value.json()).ok_or_else(|| value.error("expected a share such as 90% or 0.9"))?;
                expect.bounds.filled.push((name.to_owned(), share));
            }
        }
        Ok(expect)
    }
}

fn share(value: &serde_json::Value) -> Option<f64> {
    let share = match value.as_str().map(str::trim) {
        None => value.as_f64()?,
        Some(text) => match text.strip_suffix('%') {
            Some(percent) => percent.trim().parse::<f64>().ok()? / 100.0,
            None => text.parse().ok()?,
        },
    };
    (0.0..=1.0).contains(&share).then_some(share)
}
