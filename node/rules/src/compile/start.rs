//! Validates `start` and `args`.

use dolomedes_page::{budget::Budget, json::memory_size, spelling::unknown};
use prost::Message as _;
use serde_json::{Map, Value};

use super::{Scope, forbid, requests::PLAN_KEYS};
use crate::{
    body::{read_csv, tidy_csv},
    bound::Bound,
    request::{
        plan::Plan,
        start::{ANY_DAY, MAX_REQUESTS, Start, TOO_MANY, globals},
        values::{End, Step, Values},
    },
    template::{Template, Variables},
    yaml::{Result, Yaml},
};

const MAX_START_BYTES: usize = 256 << 20;

impl Scope {
    /// The file's `args`, with the given values in place of the defaults.
    pub(super) fn args(&self, file: &Yaml, bound: &Bound) -> Result<Value> {
        let declared = file.get("args");
        if let Some(args) = declared.filter(|args| args.entries().next().is_none()) {
            return Err(args.error("expected names with their defaults, such as `{city: Bern}`"));
        }
        let mut args = Map::new();
        for (name, default) in declared.into_iter().flat_map(Yaml::entries) {
            let value = match (default.is_list(), default.list()) {
                (true, Ok(values)) => values.iter().map(|it| self.as_written(it)).collect(),
                _ => self.as_written(default),
            };
            args.insert(name.to_owned(), value);
        }
        let place = declared.unwrap_or(file);
        for (name, text) in &bound.args {
            let Some(default) = args.get(name) else {
                let known: Vec<&str> = args.keys().map(String::as_str).collect();
                let cause = match known[..] {
                    [] => format!("--arg {name}: the file has no `args`; add `args: {{{name}: DEFAULT}}`"),
                    _ => unknown("--arg", name, &known),
                };
                return Err(place.error(cause));
            };
            let value = typed_like(default, text).ok_or_else(|| {
                place.error(format!("--arg {name} must be of the type of its default, {default}"))
            })?;
            args.insert(name.clone(), value);
        }
        Ok(args.into())
    }

    pub(super) fn starts(&self, list: &[Yaml]) -> Result<Vec<Start>> {
        let work = Start::budget();
        let room = Budget::new(MAX_START_BYTES, "the requests of `start` have over 256 MiB; split the crawl");
        let memory = Start::memory();
        let mut total = 0;
        let mut starts = Vec::new();
        for yaml in list {
            let start = self.start(yaml, &work, &memory)?;
            let requests =
                start.requests(globals(ANY_DAY, &self.args), &work).map_err(|cause| yaml.error(cause))?;
            total += requests.len();
            if total > MAX_REQUESTS {
                return Err(yaml.error(TOO_MANY));
            }
            for planned in requests {
                let planned = planned.map_err(|cause| yaml.error(cause))?;
                let bytes = planned.url.as_str().len() + planned.request.encoded_len();
                room.spend(bytes).map_err(|cause| yaml.error(cause))?;
            }
            starts.push(start);
        }
        Ok(starts)
    }

    fn start(&self, yaml: &Yaml, work: &Budget, memory: &Budget) -> Result<Start> {
        if yaml.json().is_string() {
            return Ok(Start {
                url: self.url(yaml)?,
                plan: Plan::default(),
                has_rows: false,
                variables: Vec::new(),
            });
        }
        forbid(yaml, &["carry"], "is not needed here; the values of `for` are carried")?;
        yaml.check_keys(&[&["url", "for"], PLAN_KEYS].concat())?;
        let ranges = yaml.get("for");
        if let Some(ranges) = ranges.filter(|ranges| ranges.entries().next().is_none()) {
            return Err(
                ranges.error("expected a mapping such as `{n: {from: 1, to: 9}, city: [Bern, Basel]}`")
            );
        }
        let variable = |(name, yaml): (&str, _)| Ok((name.into(), self.values(yaml, work, memory)?));
        let variables = ranges
            .into_iter()
            .flat_map(Yaml::entries)
            .map(variable)
            .collect::<Result<Vec<(std::sync::Arc<str>, _)>>>()?;
        let names: Vec<String> = variables.iter().map(|(name, _)| name.to_string()).collect();
        let uses = yaml.entries().filter(|(key, _)| *key != "for").map(|(_, it)| it.json().to_string());
        let uses: String = uses.filter(|text| text.contains('{')).collect();
        // Its requests would all be the same. A single value is only there to be carried.
        if let Some((name, _)) =
            variables.iter().find(|(name, values)| !uses.contains(&**name) && self.has_several(values, work))
        {
            return Err(
                yaml.error(format!("`{name}` is not used in the request; add `{{{{ {name} }}}}` to it"))
            );
        }
        let scope = self.with_names(&names);
        let url =
            scope.url(yaml.get("url").ok_or_else(|| yaml.error("the request has no `url`; add one"))?)?;
        let plan = Plan { carry: names.clone(), ..scope.plan(yaml, true)? };
        self.findings.borrow_mut().carried.extend(names);
        let has_rows =
            ranges.into_iter().flat_map(Yaml::entries).any(|(_, values)| values.get("csv").is_some());
        Ok(Start { url, plan, has_rows, variables })
    }

    /// Enough of them to tell none, one and several apart.
    fn first_values(&self, values: &Values, work: &Budget) -> std::result::Result<Vec<Value>, String> {
        values.evaluate(2, &Variables { own: &globals(ANY_DAY, &self.args), outer: None }, work)
    }

    fn has_several(&self, values: &Values, work: &Budget) -> bool {
        self.first_values(values, work).is_ok_and(|values| values.len() > 1)
    }

    fn values(&self, yaml: &Yaml, work: &Budget, memory: &Budget) -> Result<Values> {
        if yaml.entries().next().is_none() {
            return Ok(Values::List(yaml.list()?.iter().map(|it| self.as_written(it)).collect()));
        }
        yaml.check_keys(&["from", "to", "step", "csv", "column", "each"])?;
        if let Some(name) = yaml.string_at("csv")? {
            forbid(yaml, &["from", "to", "step", "each"], "cannot be next to `csv`; remove one")?;
            return self.rows(yaml, &name, work, memory).map(Values::List);
        }
        forbid(yaml, &["column"], "names a column of a file; add `csv:`")?;
        if let Some(list) = self.expression_at(yaml, "each")? {
            forbid(yaml, &["from", "to", "step"], "cannot be next to `each`; remove one")?;
            return Ok(Values::Computed(list));
        }
        let to = yaml.get("to").ok_or_else(|| yaml.error("the range has no end; add `to`"))?;
        let from = yaml.get("from").map_or(Ok(End::Constant(1.into())), |from| self.end(from))?;
        let step = match yaml.get("step") {
            Some(step) => Step::parse(&step.json())
                .ok_or_else(|| step.error("`step` must be a positive number, or a time such as `1 month`"))?,
            None => Step::Integer(1),
        };
        let range = Values::Range { from, to: self.end(to)?, step };
        let is_fixed = !yaml.json().to_string().contains("today");
        if self.first_values(&range, work).map_err(|cause| yaml.error(cause))?.is_empty() && is_fixed {
            return Err(to.error("`to` lies before `from`; swap them"));
        }
        Ok(range)
    }

    fn end(&self, yaml: &Yaml) -> Result<End> {
        match yaml.json() {
            Value::String(text) if text.contains("{{") => {
                Ok(End::Computed(self.template(yaml, Template::value(&text))?))
            }
            constant => Ok(End::Constant(constant)),
        }
    }

    /// The rows of a CSV file, or the cells of one of its columns.
    fn rows(&self, yaml: &Yaml, name: &str, work: &Budget, memory: &Budget) -> Result<Vec<Value>> {
        let text = self.files.get(name).ok_or_else(|| {
            yaml.error(format!(
                "`{name}` is read only for a rule file that is given by its path; pass --rules FILE"
            ))
        })?;
        let column = yaml.string_at("column")?;
        let mut values = Vec::new();
        let mut names = Vec::new();
        let add = |row: Map<String, Value>| {
            if names.is_empty() {
                names.extend(row.keys().cloned());
            }
            // Each row repeats the names of the columns.
            let mut row = Value::Object(row);
            work.spend(memory_size(&row))?;
            let value = match &column {
                Some(column) => row.get_mut(column).map_or_default(Value::take),
                None => row,
            };
            if !value.is_null() {
                memory.spend(memory_size(&value))?;
                values.push(value);
            }
            Ok(())
        };
        read_csv(&tidy_csv(text), add).map_err(|cause| yaml.error(format!("`{name}`: {cause}")))?;
        let known: Vec<&str> = names.iter().map(String::as_str).collect();
        match column {
            _ if !values.is_empty() => Ok(values),
            Some(column) if !known.is_empty() && !known.contains(&&*column) => {
                Err(yaml.error(unknown("column", &column, &known)))
            }
            _ => Err(yaml.error(format!("`{name}` has no values below its header; add some"))),
        }
    }
}

/// A list is written with commas.
fn typed_like(default: &Value, text: &str) -> Option<Value> {
    match default {
        Value::Number(_) => text.trim().parse().ok().map(Value::Number),
        Value::Bool(_) => text.trim().parse().ok().map(Value::Bool),
        Value::Array(values) => {
            let first = values.first().unwrap_or(&Value::Null);
            text.split(',').map(|part| typed_like(first, part.trim())).collect()
        }
        Value::Object(_) => serde_json::from_str(text).ok().filter(Value::is_object),
        Value::Null | Value::String(_) => Some(text.into()),
    }
}
