//! `start`: the first requests of a crawl, with one for each combination of the values in `for`.

use std::{borrow::Borrow, sync::Arc};

use chrono::NaiveDate;
use dolomedes_page::{
    budget::Budget,
    json::{MAX_MEMORY, memory_size},
};
use serde_json::Value;
use url::Url;

use super::{
    Planned, Request,
    plan::{Context, Plan, UrlTemplate},
    values::Values,
};
use crate::{Data, template::Variables};

pub(crate) const MAX_REQUESTS: usize = 100_000;
pub(crate) const TOO_MANY: &str = "`start` has over 100,000 requests; split the crawl, or use --seeds";
/// Work for one value of `for`. Beside an empty list, the limit on requests does not bound their number.
const STEPS_PER_VALUE: usize = 400;
/// Stands for today when a file is checked.
pub(crate) const ANY_DAY: Option<NaiveDate> = NaiveDate::from_ymd_opt(2027, 1, 15);

#[derive(Debug)]
pub(crate) struct Start {
    pub url: UrlTemplate,
    pub plan: Plan,
    /// Whether a variable comes from a CSV file.
    pub has_rows: bool,
    pub variables: Vec<(Arc<str>, Values)>,
}

impl Start {
    /// The work that all entries of a file may do.
    pub(crate) fn budget() -> Budget {
        Budget::new(
            10 * dolomedes_page::budget::MAX_WORK,
            "the templates in `start` exceeded the work limit; simplify them, or split the crawl",
        )
    }

    /// The memory for the values of one entry, and that for all rows of CSV files.
    pub(crate) fn memory() -> Budget {
        Budget::new(MAX_MEMORY, "the values of `for` need over 128 MiB; use fewer or shorter ones")
    }

    /// The last variable changes fastest. `globals` are those of the file.
    pub(crate) fn requests(
        &self,
        globals: Globals,
        work: impl Borrow<Budget>,
    ) -> Result<impl ExactSizeIterator<Item = Result<Planned, String>>, String> {
        let memory = Self::memory();
        let mut lists = Vec::new();
        let mut count = 1_usize;
        for (name, values) in self.variables.iter().rev() {
            let values = values.evaluate(
                MAX_REQUESTS + 1,
                &Variables { own: &globals, outer: None },
                work.borrow(),
            )?;
            count = count.saturating_mul(values.len());
            if count > MAX_REQUESTS {
                return Err(TOO_MANY.into());
            }
            // No further list could raise the count, so nothing would limit their size.
            if count == 0 {
                break;
            }
            work.borrow().spend(STEPS_PER_VALUE * values.len())?;
            memory.spend(values.iter().map(memory_size).sum())?;
            lists.push((name.clone(), values));
        }
        Ok((0..count).map(move |mut rest| {
            let mut own = Vec::new();
            for (name, values) in &lists {
                own.push((name.clone(), Data::Value(values[rest % values.len()].clone())));
                rest /= values.len();
            }
            let planned = self.request(Variables { own: &globals, outer: None }.with(&own), work.borrow());
            planned.map_err(|cause| match self.has_rows {
                true => format!("for {}: {cause}", serde_json::json!(Data::Object(own.clone()))),
                false => cause,
            })
        }))
    }

    fn request(&self, variables: Variables<'_>, work: &Budget) -> Result<Planned, String> {
        // Only an absolute URL can be resolved against this.
        let base = &Url::parse("about:blank").map_err(|error| error.to_string())?;
        let context = Context { url: base, base, request: &Request::default(), variables, work };
        let url = self.url.render(&context)?.ok_or("the URL is missing")?;
        if !url.username().is_empty() || url.password().is_some() {
            return Err("a rule file is no place for a login; use `basic-auth` in the middleware".into());
        }
        let mut planned = self.plan.build(url, None, &context)?;
        // Rows of a file may share a URL, and an edit must not find its request made already.
        if self.has_rows && !planned.request.carried.is_empty() {
            planned.request.after =
                format!("{:032x}", xxhash_rust::xxh3::xxh3_128(planned.request.carried.as_bytes()));
        }
        Ok(planned)
    }
}

/// The variables `today` and `args`.
pub(crate) type Globals = [(Arc<str>, Data); 2];

pub(crate) fn globals(today: Option<NaiveDate>, args: &Value) -> Globals {
    let today = today.map(|day| day.to_string()).into();
    [("today".into(), Data::Value(today)), ("args".into(), Data::Value(args.clone()))]
}
