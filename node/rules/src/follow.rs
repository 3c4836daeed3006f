//! Applies a rule's `follow` entries to a page or an item.

use std::collections::HashMap;

use dolomedes_page::{
    convert::Type,
    document::{Document, Node},
    select::Flow,
    values::Reader,
};
use prost::Message as _;
use serde_json::Value;
use url::Url;

use super::{
    Follow,
    evaluate::Evaluator,
    request::{
        Planned,
        form::Form,
        plan::{Context, crawlable},
    },
    rule::{Link, Rule, Source, Target},
    template::Variables,
};

/// Requests in the order of their discovery, each once and with its highest priority.
#[derive(Default)]
pub(super) struct Requests {
    pub list: Vec<Planned>,
    /// The first of them that continues a listing.
    pub next_page: Option<Planned>,
    /// Whether one was made again with other carried values, which are dropped.
    pub drops_carried: bool,
    positions: HashMap<(Url, String), usize>,
}

impl Requests {
    /// Returns whether it is new.
    pub(super) fn add(&mut self, planned: Planned) -> bool {
        let next = self.list.len();
        let at = *self.positions.entry((planned.url.clone(), planned.request.identity())).or_insert(next);
        match self.list.get_mut(at) {
            Some(known) => {
                self.drops_carried |= known.request.carried != planned.request.carried;
                known.priority = known.priority.max(planned.priority);
                known.request.paging = known.request.paging.take().or(planned.request.paging);
            }
            None => self.list.push(planned),
        }
        at == next
    }

    pub(super) fn charge(&mut self, planned: Planned, document: &Document<'_>) -> Result<(), String> {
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

    /// `node` is the item's match, or `root` again.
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
                let Some(form) = self.form(sources, root, node)? else { return Ok(()) };
                let planned = link.plan.build(form.action.clone(), Some(form), &context)?;
                let (url, own) = (&planned.url, self.request);
                if url == context.url
                    && planned.request.identity() == own.identity()
                    && planned.request.body != own.body
                {
                    return Err("the form is not submitted, because only its CSRF token differs from this page's request".into());
                }
                add(planned)
            }
            Target::Links(sources) => self.selected(
                sources,
                if link.starts_at_item { node } else { root },
                Some(Type::Url),
                |_, text| {
                    let Some(url) = document.resolve(text).ok().and_then(crawlable) else { return Ok(false) };
                    add(Planned { is_link: true, ..link.plan.build(url, None, &context)? }).map(|()| true)
                },
            ),
            Target::Cursor(sources, parameter) => {
                let (url, request) = self.request.original(context.url);
                let mut cursors = Vec::new();
                // In JSON, a cursor may be a list, such as Elasticsearch's `search_after`.
                for source in sources.iter().filter(|_| parameter.is_in_json(&url, &request)) {
                    self.matches(source, root, false, &mut |node| {
                        if let Node::Json(value) = node
                            && value.len() > Some(0)
                        {
                            cursors.push(value.to_value().into_owned());
                        }
                        Ok(Flow::Stop)
                    })?;
                }
                cursors.truncate(1);
                let mut take = |value: &Value, _: &str| {
                    let next = parameter.set(&url, &request, value.clone())?;
                    let Some(url) = crawlable(next.url.clone()) else { return Ok(false) };
                    let next = Planned { url, priority: link.plan.priority, ..next };
                    requests.next_page.get_or_insert_with(|| next.clone());
                    requests.charge(next, document).map(|()| true)
                };
                match cursors.first() {
                    Some(cursor) => take(cursor, "").map(drop),
                    None => self.selected(sources, root, None, take),
                }
            }
        }
    }

    /// Follows the next links that a field's name has tied to the items, if no item has them and they only pass on carried values.
    pub(super) fn follow_outside_items(
        &self,
        rule: &Rule,
        root: &Node<'a>,
        variables: Variables<'_>,
        requests: &mut Requests,
    ) -> Result<(), String> {
        for link in &rule.follow {
            let is_next = link.starts_at_item && link.when.is_none() && link.plan.rules.contains(&rule.name);
            if is_next
                && matches!(link.target, Target::Links(_))
                && requests.list.iter().all(|planned| planned.request.rules != link.plan.rules)
                && link.plan.carry.iter().all(|name| self.request.carried().contains_key(name))
            {
                self.follow(link, [root, root], variables, requests)?;
            }
        }
        Ok(())
    }

    /// The first selected form in the item, or else on the page outside the item's siblings.
    fn form(&self, sources: &[Source], root: &Node<'a>, item: &Node<'a>) -> Result<Option<Form>, String> {
        let document = self.document;
        let own = document.as_html(item);
        let tag = |node: ego_tree::NodeRef<'a, scraper::Node>| {
            node.value().as_element().map(|it| (it.name(), it.attr("class")))
        };
        let is_sibling = |other| {
            own.is_some_and(|own| own != other && own.parent() == other.parent() && tag(own) == tag(other))
        };
        for (start, source) in
            [item, root].into_iter().flat_map(|start| sources.iter().map(move |it| (start, it)))
        {
            let mut form = None;
            self.matches(source, start, false, &mut |node| {
                if document.as_html(&node).is_some_and(|it| is_sibling(it) || it.ancestors().any(is_sibling))
                {
                    return Ok(Flow::Continue);
                }
                form = Some(Form::at(document, &node)?);
                Ok(Flow::Stop)
            })?;
            if form.is_some() {
                return Ok(form);
            }
        }
        Ok(None)
    }

    /// Visits the texts and numbers of the first source that has one which `take` accepts.
    pub(super) fn selected(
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
