//! Validates a rule with `call`, and the top-level `requests`.

use super::{Scope, forbid};
use crate::{
    Asked, Call, Planned,
    rule::{Field, Rule},
    yaml::{Result, Yaml},
};

const SELECTING_KEYS: &[&str] =
    &["each", "within", "follow", "paginate", "when", "emit", "read", "unzip", "keep-failed"];

impl Scope {
    pub(super) fn call(&self, rule: &Yaml) -> Result<Option<Call>> {
        let Some(call) = rule.compile_at("call", Call::parse)? else {
            return forbid(rule, &["callbacks"], "names the rules for a function's requests; add `call:`")
                .map(|()| None);
        };
        forbid(rule, SELECTING_KEYS, "cannot be next to `call`; do that in the function")?;
        for name in rule.list_at("callbacks")? {
            self.rule_name(name)?;
        }
        // A function may carry any value.
        self.findings.borrow_mut().has_call = true;
        Ok(Some(call))
    }

    /// Those of a rule with `call`. One without a selector takes the item's value of the same name.
    pub(super) fn called_fields(&self, rule: &Yaml) -> Result<Vec<Field>> {
        Self { selects_by_name: true, ..self.clone() }.fields(rule, "", &[])
    }
}

/// Call it once the rules know whether they are named.
pub(super) fn requests(list: &[Yaml], rules: &[Rule]) -> Result<Vec<Planned>> {
    let mut requests = Vec::new();
    for yaml in list {
        let asked: Asked =
            serde_json::from_value(yaml.json()).map_err(|error| yaml.error(error.to_string()))?;
        requests.push(asked.plan_start(rules).map_err(|cause| yaml.error(cause))?);
    }
    Ok(requests)
}
