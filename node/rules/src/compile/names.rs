//! The names that a file uses: variables in templates, carried values and rules.

use dolomedes_page::spelling::unknown;

use super::{Findings, Scope};
use crate::{
    RuleError,
    request::start::Start,
    rule::{Link, Rule, Target},
    template::Template,
    yaml::{Result, Yaml},
};

impl Scope {
    pub(super) fn with_names(&self, names: &[String]) -> Self {
        let mut scope = self.clone();
        scope.names.extend_from_slice(names);
        scope
    }

    /// Checks the names in a template that was compiled from `yaml`.
    pub(super) fn template(
        &self,
        yaml: &Yaml,
        compiled: std::result::Result<Template, String>,
    ) -> Result<Template> {
        let template =
            compiled.and_then(|it| it.check_names(&self.names).map(|()| it)).map_err(|it| yaml.error(it))?;
        // A field may have the name of a global.
        let is_global = |name: &str| {
            self.names.iter().filter(|it| *it == name).count() == 1
                && !template.usage.locals.iter().any(|it| it == name)
        };
        for path in &template.usage.paths {
            match path.iter().map(String::as_str).collect::<Vec<_>>()[..] {
                ["carried", name, ..] => {
                    self.findings.borrow_mut().carried_uses.push((name.into(), yaml.error("")))
                }
                ["today", ..] if is_global("today") => {
                    self.findings.borrow_mut().uses_today = true;
                }
                ["args", name, ..] if is_global("args") && self.args.get(name).is_none() => {
                    return Err(
                        yaml.error(format!("`{name}` is not in the file's `args`; add it with a default"))
                    );
                }
                ["carried"] => self.findings.borrow_mut().uses_all_carried = true,
                ["parent", name, ..]
                    if !self.parent_names.is_empty() && !self.parent_names.iter().any(|it| it == name) =>
                {
                    let known: Vec<&str> = self.parent_names.iter().map(String::as_str).collect();
                    return Err(yaml.error(unknown("field of `within`", name, &known)));
                }
                _ => {}
            }
        }
        Ok(template)
    }

    pub(super) fn condition(&self, owner: &Yaml) -> Result<Option<Template>> {
        Ok(self.expression_at(owner, "when")?.map(Template::into_condition))
    }

    pub(super) fn expression_at(&self, owner: &Yaml, key: &str) -> Result<Option<Template>> {
        let compile = |yaml: &Yaml| self.template(yaml, Ok(yaml.compile(Template::expression)?));
        owner.get(key).map(compile).transpose()
    }

    pub(super) fn rule_name(&self, yaml: &Yaml) -> Result<String> {
        let name = yaml.compile(|name| Ok(name.to_owned()))?;
        self.findings.borrow_mut().rule_uses.push((name.clone(), yaml.error("")));
        Ok(name)
    }

    /// An entry of `carry`: a variable, or a value that is passed on.
    pub(super) fn carried_name(&self, yaml: &Yaml) -> Result<String> {
        let (name, mut findings) = (yaml.compile(|name| Ok(name.to_owned()))?, self.findings.borrow_mut());
        // A value that is passed on may have the name of a global.
        if self.names.iter().skip(2).any(|own| *own == name) {
            findings.carried.push(name.clone());
        } else {
            findings.carried_uses.push((name.clone(), yaml.error("")));
        }
        Ok(name)
    }
}

/// Checks the names that may be defined anywhere in the file, and decides which rules run only where a request names them.
pub(super) fn resolve(
    findings: &mut Findings,
    rules: &mut [Rule],
    start: &mut [Start],
    follow_only: bool,
) -> Result<()> {
    let Findings { warnings, rule_uses, carried, carried_uses, uses_all_carried, has_call, .. } = findings;
    let names: Vec<&str> = rules.iter().map(|rule| rule.name.as_str()).collect();
    check_uses(rule_uses, &names, |name| unknown("rule", name, &names))?;
    let carried: Vec<&str> = carried.iter().map(String::as_str).collect();
    check_uses(if *has_call { &[] } else { carried_uses }, &carried, |name| {
        format!("`{name}` is neither a field here nor carried by any request; check it and the `carry` lists")
    })?;
    for rule in rules.iter_mut() {
        let own =
            rule.follow.iter().flat_map(|link| &link.plan.rules).filter(|name| **name == rule.name).count();
        // A rule that only names itself has to start somewhere.
        rule.is_named = rule_uses.iter().filter(|(name, _)| *name == rule.name).count() > own;
        let is_plain =
            |link: &&mut Link| link.plan.rules == [rule.name.clone()] && link.plan.carry.is_empty();
        rule.follow
            .iter_mut()
            .filter(|link| !rule.is_named && is_plain(link))
            .for_each(|link| link.plan.rules.clear());
    }
    // A request that carries nothing is the same as a link to its URL.
    for start in start.iter_mut() {
        start.plan.carry.retain(|name| {
            *uses_all_carried || *has_call || carried_uses.iter().any(|(used, _)| used == name)
        });
    }
    let runs_twice = |link: &Link| !follow_only && !link.plan.carry.is_empty() && link.plan.rules.is_empty();
    warnings.extend(rules.iter().filter(|rule| rule.follow.iter().any(runs_twice)).map(|rule| {
        format!(
            "the pages that `{}` follows are also read without the carried values; add `rule:`",
            rule.name
        )
    }));
    if !*has_call && rules.iter().all(|rule| rule.is_named) {
        let is_lost = |link: &Link| link.plan.rules.is_empty() && !matches!(link.target, Target::Cursor(..));
        let lost = rules.iter().filter(|rule| rule.follow.iter().any(is_lost));
        warnings.extend(
            lost.map(|it| format!("no rule runs on the pages that `{}` follows; add `rule:`", it.name)),
        );
        if start.is_empty() || start.iter().any(|start| start.plan.rules.is_empty()) {
            warnings.push(
                "every rule is named by a request, so none runs on a seed; give each entry of `start` a `rule`".into(),
            );
        }
    }
    Ok(())
}

fn check_uses(uses: &[(String, RuleError)], known: &[&str], message: impl Fn(&str) -> String) -> Result<()> {
    let unknown = uses.iter().find(|(name, _)| !known.contains(&name.as_str()));
    unknown.map_or(Ok(()), |(name, position)| Err(position.with_message(message(name))))
}
