//! Validates a rule file and compiles its selectors.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use regex::Regex;

use super::convert::{Conversion, Locale, Type, date_format};
use super::document::Format;
use super::json::Projection;
use super::rule::{Field, Filter, Link, Rule, RuleSet, Source};
use super::select::{Attribute, Css, EmbeddedJson, JsonLd, JsonPath, Selector, skips_tbody};
use super::xpath::XPath;
use super::yaml::{Result, Yaml};

const SOURCE_KEYS: &[&str] = &["css", "xpath", "json", "json-ld", "attr", "regex"];
const FIELD_KEYS: &[&str] = &["type", "all", "required", "default", "trim", "locale", "format", "fields"];
const MAX_PRIORITY: u8 = 9;

pub(super) fn rule_set(text: &str) -> Result<RuleSet> {
    let file = Yaml::parse(text)?;
    file.check_keys(&["rules", "follow-only", "namespaces", "locale"])?;
    let scope = Scope::default().nested(&file)?;
    let mut rules: Vec<Rule> = Vec::new();
    let mut projection = Projection::default();
    for yaml in file.get("rules").ok_or_else(|| file.error("no rules; add a `rules:` list"))?.list()? {
        let rule = scope.nested(yaml)?.rule(yaml)?;
        if rules.iter().any(|other| other.name == rule.name) {
            return Err(yaml.error(format!("two rules are named `{}`; rename one", rule.name)));
        }
        rule.project(&mut projection);
        rules.push(rule);
    }
    let Findings { warnings, is_extended } = scope.findings.take();
    Ok(RuleSet {
        rules,
        warnings,
        is_extended,
        follow_only: file.flag_at("follow-only")?.unwrap_or(false),
        projection,
    })
}

/// Settings that rules and fields inherit.
#[derive(Clone, Default)]
struct Scope {
    namespaces: BTreeMap<String, String>,
    locale: Option<Locale>,
    findings: Rc<RefCell<Findings>>,
}

/// See the fields of [`RuleSet`].
#[derive(Default)]
struct Findings {
    warnings: Vec<String>,
    is_extended: bool,
}

impl Scope {
    fn extended_if(&self, condition: bool) {
        self.findings.borrow_mut().is_extended |= condition;
    }

    /// Takes note of a valid CSS or XPath selector.
    fn review(&self, yaml: &Yaml, is_extended: fn(&str) -> bool) -> Result<()> {
        let text = yaml.compile(|text| Ok(text.to_owned()))?;
        self.extended_if(is_extended(&text));
        if skips_tbody(&text) {
            let warning = "in HTML, a row is in a `tbody` and never a child of its table; write `table tr` or `table//tr`";
            self.findings.borrow_mut().warnings.push(yaml.error(warning).to_string());
        }
        Ok(())
    }

    fn nested(&self, yaml: &Yaml) -> Result<Self> {
        let mut scope = self.clone();
        scope.locale = yaml.compile_at("locale", Locale::parse)?.or(self.locale);
        if let Some(namespaces) = yaml.get("namespaces") {
            if namespaces.entries().next().is_none() {
                return Err(namespaces.error("expected a mapping such as `{prefix: URI}`"));
            }
            for (prefix, uri) in namespaces.entries() {
                scope.namespaces.insert(prefix.to_owned(), uri.compile(|uri| Ok(uri.to_owned()))?);
            }
        }
        Ok(scope)
    }

    fn rule(&self, yaml: &Yaml) -> Result<Rule> {
        yaml.check_keys(&["name", "match", "each", "fields", "follow", "namespaces", "locale"])?;
        let name = yaml.string_at("name")?.ok_or_else(|| yaml.error("the rule has no name; add `name:`"))?;
        let filter = yaml.get("match").map(filter).transpose()?.unwrap_or_default();
        let each = yaml
            .get("each")
            .map(|each| non_empty(self.sources(each, &[])?, each))
            .transpose()?
            .unwrap_or_default();
        let fields = self.fields(yaml, "", &each)?;
        let follow: Vec<_> =
            yaml.list_at("follow")?.iter().map(|link| self.link(link)).collect::<Result<_>>()?;
        let selects = fields.iter().any(|field| field.reads(Format::Html) || field.reads(Format::Json));
        if !selects && (follow.is_empty() || !each.is_empty()) {
            return Err(yaml.error(format!("rule `{name}` extracts nothing; add `fields:` with a selector")));
        }
        Ok(Rule { name, filter, each, fields, follow })
    }

    /// The `fields` of a rule or field, which are evaluated on the matches of `context`.
    fn fields(&self, owner: &Yaml, prefix: &str, context: &[Source]) -> Result<Vec<Field>> {
        let Some(yaml) = owner.get("fields") else { return Ok(Vec::new()) };
        if yaml.entries().next().is_none() {
            return Err(yaml.error("expected a mapping such as `{title: {css: h1}}`"));
        }
        if context.iter().any(|source| source.regex.is_some()) {
            return Err(yaml.error("fields cannot select from the result of a `regex`; move it into a field"));
        }
        let compile = |(name, yaml)| {
            let field = self.nested(yaml)?.field(name, yaml, prefix)?;
            if context.is_empty()
                || field.sources.is_empty()
                || context.iter().any(|source| field.reads(source.selector.yields()))
            {
                Ok(field)
            } else if field.reads(Format::Json) {
                Err(yaml.error("the enclosing selector gives elements, not JSON; add `json: $` to it"))
            } else {
                Err(yaml.error("the enclosing selector gives JSON; use `json:` here"))
            }
        };
        yaml.entries().map(compile).collect()
    }

    fn field(&self, name: &str, yaml: &Yaml, prefix: &str) -> Result<Field> {
        let path = format!("{prefix}{name}");
        let mut sources = self.sources(yaml, FIELD_KEYS)?;
        let fields = self.fields(yaml, &format!("{path}."), &sources)?;
        let default = yaml.get("default").map(Yaml::json);
        let all = yaml.flag_at("all")?.unwrap_or(false);
        if all || (fields.is_empty() && default.is_none()) {
            sources = non_empty(sources, yaml)?;
        }
        if !fields.is_empty() {
            forbid(yaml, &["type", "trim"], "has no effect next to `fields`; move it into a nested field")?;
        }
        let kind = yaml.compile_at("type", Type::parse)?;
        self.extended_if(matches!(kind, Some(Type::Boolean | Type::Text | Type::Markdown)));
        if kind != Some(Type::Date) {
            forbid(yaml, &["format"], "applies only to dates; add `type: date`")?;
        }
        Ok(Field {
            name: name.into(),
            path,
            sources,
            fields,
            conversion: Conversion {
                kind,
                locale: self.locale,
                format: yaml.compile_at("format", date_format)?,
            },
            all,
            required: yaml.flag_at("required")?.unwrap_or(false),
            trim: yaml.flag_at("trim")?,
            default,
        })
    }

    fn link(&self, yaml: &Yaml) -> Result<Link> {
        let priority = yaml.get("priority").map(|value| {
            let priority = value.json();
            self.extended_if(priority.is_string());
            let priority = priority
                .as_str()
                .map_or_else(|| priority.to_string(), str::to_owned)
                .trim()
                .parse::<u8>()
                .ok();
            priority
                .filter(|priority| *priority <= MAX_PRIORITY)
                .ok_or_else(|| value.error("`priority` must be an integer from 0 to 9"))
        });
        Ok(Link {
            sources: non_empty(self.sources(yaml, &["priority", "param"])?, yaml)?,
            priority: priority.transpose()?,
            param: yaml.string_at("param")?,
        })
    }

    /// The fallbacks of a list, or of a mapping that may also have the keys in `options`.
    fn sources(&self, yaml: &Yaml, options: &[&str]) -> Result<Vec<Source>> {
        let list = if yaml.is_list() {
            yaml
        } else {
            yaml.check_keys(&[SOURCE_KEYS, &["first-of"], options].concat())?;
            let Some(list) = yaml.get("first-of") else { return self.selectors(yaml) };
            forbid(yaml, SOURCE_KEYS, "cannot be next to `first-of`; move it into the list")?;
            list
        };
        let mut sources = Vec::new();
        for entry in list.list()? {
            forbid(entry, options, "applies to all fallbacks; put it next to a `first-of: [...]` list")?;
            entry.check_keys(SOURCE_KEYS)?;
            sources.extend(non_empty(self.selectors(entry)?, entry)?);
        }
        Ok(sources)
    }

    /// The selectors of one mapping, CSS before XPath.
    fn selectors(&self, yaml: &Yaml) -> Result<Vec<Source>> {
        let mut selectors: Vec<Box<dyn Selector>> = Vec::new();
        for css in yaml.list_at("css")? {
            selectors.push(Box::new(css.compile(Css::compile)?));
            self.review(css, Css::is_extended)?;
        }
        for xpath in yaml.list_at("xpath")? {
            let compile =
                |text: &str| XPath::compile(text, &self.namespaces).map_err(|error| error.to_string());
            selectors.push(Box::new(xpath.compile(compile)?));
            self.review(xpath, |text| text.contains("re:test"))?;
        }
        let paths: Vec<_> = yaml
            .list_at("json")?
            .iter()
            .map(|path| path.compile(JsonPath::compile))
            .collect::<Result<_>>()?;
        let regex = yaml.compile_at("regex", regex)?;
        let source = |selector: Box<dyn Selector>| Source { selector, regex: regex.clone() };
        if let Some(types) = yaml.get("json-ld") {
            forbid(
                yaml,
                &["css", "xpath", "attr"],
                "cannot be next to `json-ld`; use `first-of` for a fallback",
            )?;
            self.extended_if(true);
            let name = |text: &str| Ok(text.rsplit(['/', ':', '#']).next().unwrap_or(text).to_owned());
            let types = types.list()?.iter().map(|it| it.compile(name)).collect::<Result<_>>()?;
            return Ok(vec![source(Box::new(JsonLd { types, paths }))]);
        }
        if selectors.is_empty() {
            forbid(yaml, &["attr"], "needs an element; add `css:` or `xpath:`")?;
            if paths.is_empty() {
                forbid(yaml, &["regex"], "needs a selector; add `css:`, `xpath:` or `json:`")?;
            }
            return Ok(paths.into_iter().map(|path| source(Box::new(path))).collect());
        }
        let attr = yaml.string_at("attr")?;
        let chain = |mut selector: Box<dyn Selector>| {
            if let Some(name) = &attr {
                selector = Box::new(Attribute { elements: selector, name: name.clone() });
            }
            if !paths.is_empty() {
                selector = Box::new(EmbeddedJson { containers: selector, paths: paths.clone() });
            }
            source(selector)
        };
        Ok(selectors.into_iter().map(chain).collect())
    }
}

fn non_empty(sources: Vec<Source>, yaml: &Yaml) -> Result<Vec<Source>> {
    if sources.is_empty() {
        Err(yaml.error("no selector; add `css:`, `xpath:` or `json:`"))
    } else {
        Ok(sources)
    }
}

fn forbid(yaml: &Yaml, keys: &[&str], reason: &str) -> Result<()> {
    match yaml.entries().find(|(key, _)| keys.contains(key)) {
        Some((key, value)) => Err(value.error(format!("`{key}` {reason}"))),
        None => Ok(()),
    }
}

fn filter(yaml: &Yaml) -> Result<Filter> {
    fn list<T>(
        yaml: &Yaml,
        key: &str,
        compile: fn(&str) -> std::result::Result<T, String>,
    ) -> Result<Vec<T>> {
        yaml.list_at(key)?.iter().map(|value| value.compile(compile)).collect()
    }
    yaml.check_keys(&["url", "host", "content-type"])?;
    Ok(Filter {
        urls: list(yaml, "url", regex)?,
        hosts: list(yaml, "host", |text| match url::Host::parse(text) {
            Ok(host) if !text.contains('*') && !text.starts_with('.') => Ok(host.to_string()),
            _ => {
                Err("invalid host; write a name such as `example.com`, which includes its subdomains".into())
            }
        })?,
        content_types: list(yaml, "content-type", |text| {
            Ok(text.split(';').next().unwrap_or(text).trim().trim_matches('*').to_ascii_lowercase())
        })?,
    })
}

pub(super) fn regex(pattern: &str) -> std::result::Result<Regex, String> {
    Regex::new(pattern).map_err(|error| {
        let error = error.to_string();
        let cause = error.lines().last().unwrap_or_default().trim_start_matches("error: ");
        format!("invalid regex: {cause}; escape literal punctuation with a backslash")
    })
}
