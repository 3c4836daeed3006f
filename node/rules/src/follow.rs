//! Applies a rule's `follow` entries to a page or an item.

use std::collections::HashMap;

use prost::Message as _;
use serde_json::Value;
use url::Url;

use super::Follow;
use super::convert::Type;
use super::document::{Document, Node};
use super::evaluate::Evaluator;
use super::request::Planned;
use super::request::form::Form;
use super::request::plan::{Context, crawlable};
use super::rule::{Link, Source, Target};
use super::select::Flow;
use super::template::Variables;
use super::values::Reader;

/// Requests in the order of their discovery, each once and with its highest priority.
#[derive(Default)]
pub(super) struct Requests {
    pub list: Vec<Planned>,
    positions: HashMap<(Url, String), usize>,
}

impl Requests {
    /// Returns whether it is new.
    pub(super) fn add(&mut self, planned: Planned) -> bool {
        let next = self.list.len();
        let at = *self.positions.entry((planned.url.clone(), planned.request.identity())).or_insert(next);
        match self.list.get_mut(at) {
            Some(known) => {
                known.priority = known.priority.max(planned.priority);
                known.request.paging = known.request.paging.take().or(planned.request.paging);
            }
            None => self.list.push(planned),
        }
        at == next
    }

    fn charge(&mut self, planned: Planned, document: &Document<'_>) -> Result<(), String> {
        let bytes = planned.url.as_str().len() + planned.request.encoded_len() + size_of::<Follow>();
        if self.add(planned) {
            document.output.spend(bytes).inspect_err(|_| _ = self.list.pop())?;
        }
        Ok(())
    }
}

impl<'a> Evaluator<'a> {
    pub(super) fn context<'c>(&'c self, variables: Variables<'c>) -> Context<'c> {
        let document = self.document;
        Context {
            url: document.page.url,
            request: self.request,
            base: document.base(),
            variables,
            work: &document.work,
        }
    }

    /// Selectors start at `node`, except that of a form, which starts at `root`.
    pub(super) fn follow(
        &self,
        link: &Link,
        [root, node]: [&Node<'a>; 2],
        variables: Variables<'_>,
        requests: &mut Requests,
    ) -> Result<(), String> {
        let (document, context) = (self.document, self.context(variables));
        if !link.when.as_ref().map_or(Ok(true), |when| when.holds(&variables, &document.work))? {
            return Ok(());
        }
        let mut add =
            |planned: Planned| requests.charge(Planned { priority: link.plan.priority, ..planned }, document);
        match &link.target {
            Target::Url(template) => match template.render(&context)? {
                Some(url) => add(link.plan.build(url, None, &context)?),
                None => Ok(()),
            },
            Target::Submit(sources) => {
                let mut form = None;
                for source in sources {
                    self.matches(source, root, false, &mut |node| {
                        form.get_or_insert(Form::at(document, &node)?);
                        Ok(Flow::Stop)
                    })?;
                }
                form.map_or(Ok(()), |form| add(link.plan.build(form.action.clone(), Some(form), &context)?))
            }
            Target::Links(sources) => self.selected(sources, node, Some(Type::Url), |_, text| {
                let Some(url) = document.resolve(text).ok().and_then(crawlable) else { return Ok(false) };
                add(link.plan.build(url, None, &context)?).map(|()| true)
            }),
            Target::Cursor(sources, parameter) => {
                self.selected(sources, if link.per_item { node } else { root }, None, |value, _| {
                    let next = parameter.set(context.url, self.request, value.clone())?;
                    let Some(url) = crawlable(next.url.clone()) else { return Ok(false) };
                    add(Planned { url, ..next }).map(|()| true)
                })
            }
        }
    }

    /// Visits the texts and numbers of the first source that has one which `take` accepts.
    fn selected(
        &self,
        sources: &[Source],
        node: &Node<'a>,
        kind: Option<Type>,
        mut take: impl FnMut(&Value, &str) -> Result<bool, String>,
    ) -> Result<(), String> {
        let (mut found, mut result) = (false, Ok(()));
        for source in sources {
            let mut visit = |value: Value| {
                self.document.work.spend(self.document.base().as_str().len())?;
                found |= match &value {
                    Value::String(text) if !text.is_empty() => take(&value, text)?,
                    Value::Number(number) => take(&value, &number.to_string())?,
                    _ => false,
                };
                Ok(Flow::Continue)
            };
            let reader = Reader { regex: source.regex.as_ref(), kind, trim: None };
            let flow =
                self.matches(source, node, true, &mut |node| reader.read(self.document, &node, &mut visit));
            result = result.and(flow.map(drop));
            if found {
                break;
            }
        }
        result
    }
}
