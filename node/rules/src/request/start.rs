//! `start`: the first requests of a crawl, with one for each combination of the values in `for`.

use std::borrow::Borrow;
use std::sync::Arc;

use serde_json::Value;
use url::Url;

use super::plan::{Context, Plan, UrlTemplate};
use super::{Planned, Request};
use crate::Data;
use crate::budget::Budget;
use crate::template::Variables;

pub(crate) const MAX_REQUESTS: usize = 100_000;

#[derive(Debug)]
pub(crate) struct Start {
    pub url: UrlTemplate,
    pub plan: Plan,
    /// None is empty.
    pub variables: Vec<(Arc<str>, Values)>,
}

#[derive(Debug)]
pub(crate) enum Values {
    List(Vec<Value>),
    Range { from: i64, step: i64, count: usize },
}

impl Values {
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::List(values) => values.len(),
            Self::Range { count, .. } => *count,
        }
    }

    fn get(&self, at: usize) -> Value {
        match self {
            Self::List(values) => values.get(at).cloned().unwrap_or_default(),
            Self::Range { from, step, .. } => {
                from.wrapping_add(step.wrapping_mul(at.try_into().unwrap_or(0))).into()
            }
        }
    }
}

impl Start {
    pub(crate) fn len(&self) -> usize {
        self.variables.iter().fold(1, |count, (_, values)| count.saturating_mul(values.len()))
    }

    /// The work that all entries of a file may do.
    pub(crate) fn budget() -> Budget {
        Budget::new(10 * crate::budget::MAX_WORK, "the templates in `start` exceeded the work limit")
    }

    /// The last variable changes fastest.
    pub(crate) fn requests(
        &self,
        work: impl Borrow<Budget>,
    ) -> impl Iterator<Item = Result<Planned, String>> {
        (0..self.len()).map(move |mut rest| {
            let value = |(name, values): &(Arc<str>, Values)| {
                let at = rest.checked_rem(values.len()).unwrap_or(0);
                rest = rest.checked_div(values.len()).unwrap_or(0);
                (name.clone(), Data::Value(values.get(at)))
            };
            let own: Vec<_> = self.variables.iter().rev().map(value).collect();
            // Only an absolute URL can be resolved against this.
            let base = &Url::parse("about:blank").map_err(|error| error.to_string())?;
            let variables = Variables { own: &own, outer: None };
            let context =
                Context { url: base, base, request: &Request::default(), variables, work: work.borrow() };
            let url = self.url.render(&context)?.ok_or("the URL is missing")?;
            if !url.username().is_empty() || url.password().is_some() {
                return Err("a rule file is no place for a login; use `basic-auth` in the middleware".into());
            }
            self.plan.build(url, None, &context)
        })
    }
}
