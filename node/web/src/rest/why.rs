//! `/v1/jobs/NAME/why`: what has happened to a URL, and on request to its items.

use axum::Json;
use dolomedes_netproto::wire::v1::{self, explain_client::ExplainClient};
use dolomedes_results::{CurrentItems, Standing};
use dolomedes_rules::{Request, RuleSet};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{
    Call, ask,
    error::{Error, Name, Query},
    files::blocking,
};

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Why {
    url: String,
    #[serde(default)]
    items: bool,
}

/// The lines of items that one page has given.
#[derive(Default)]
struct Tally {
    /// Those among the current items.
    current: u64,
    /// Those that wait for an audit, or have failed one.
    unpublished: u64,
    /// Those that a later line has replaced.
    earlier: u64,
}

impl Tally {
    fn of(items: &CurrentItems, url: &str) -> anyhow::Result<Self> {
        let mut tally = Self::default();
        items.scan(|line, is_current| {
            let item = line.item()?;
            if item.url != url || item.is_gone() {
                return Ok(());
            }
            match items.log.standing(line.place, &item) {
                _ if is_current => tally.current += 1,
                Standing::Staged => tally.unpublished += 1,
                _ => tally.earlier += 1,
            }
            Ok(())
        })?;
        Ok(tally)
    }

    /// `record` is the page's latest.
    fn explain(&self, record: &Value, rules: &RuleSet) -> String {
        if self.current > 0 {
            let noun = if self.current == 1 { "item comes" } else { "items come" };
            return format!("{} current {noun} from this page", self.current);
        }
        if self.unpublished > 0 {
            return "its items are not published yet, because the round goes on or its site is held"
                .to_owned();
        }
        if record["redirect_to"].is_string() {
            return "a redirect gives no item; ask about its target".to_owned();
        }
        if record["duplicate_items"].as_u64().is_some_and(|count| count > 0) {
            return "its items were dropped as duplicates, because another page has items with the same `key`".to_owned();
        }
        if self.earlier > 0 {
            return "it had items in an earlier round, which are now gone or come from another page"
                .to_owned();
        }

        let named = Vec::deserialize(&record["request"]["rule"]).unwrap_or_default();
        let request = Request { rules: named, ..Request::default() };
        let url = record["url"].as_str().and_then(|url| url.parse().ok());
        let meant = url.map_or_default(|url| rules.meant_for(&url, &request));
        let writes = |name: &str| {
            rules.rules.iter().any(|rule| rule.name == name && rule.emits && !rule.fields.is_empty())
        };
        match meant.iter().find(|(name, _)| writes(name)) {
            Some((name, _)) => format!(
                "rule `{name}` applies to this page, but has found no item there: its selectors find nothing, \
                 its `when` leaves the item out, or the page is not of its kind"
            ),
            None if meant.is_empty() => {
                "it gives no item, because no rule's `match` covers this URL".to_owned()
            }
            None => "it gives no item, because the rules for this URL only follow links".to_owned(),
        }
    }
}

pub(super) async fn why(
    call: Call,
    Name(name): Name,
    Query(wanted): Query<Why>,
) -> Result<Json<Value>, Error> {
    let request = v1::WhyRequest { name: name.clone(), url: wanted.url };
    let reply = ask!(call, ExplainClient.why(request)).await?;
    let mut answer: Value = serde_json::from_str(&reply.answer).map_err(Error::unavailable)?;
    if !wanted.items || answer["state"] != "fetched" {
        return Ok(Json(answer));
    }

    let (_, versions) = call.rules(call.job(&name).await?).await?;
    let (Some(url), Some(version)) = (answer["record"]["url"].as_str().map(str::to_owned), versions.first())
    else {
        return Ok(Json(answer));
    };
    let _turn = call.api.downloads.acquire().await;
    let log = call.item_log(&name).await?;
    let tally = blocking(move || Tally::of(&CurrentItems::read(log, &mut |_| {})?, &url)).await?;
    let explanation = tally.explain(&answer["record"], &version.rules);
    answer["items"] =
        json!({"current": tally.current, "unpublished": tally.unpublished, "explanation": explanation});
    Ok(Json(answer))
}
