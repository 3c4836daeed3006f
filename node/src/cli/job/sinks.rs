//! The sinks of a job in `job show` and `job wait`.

use dolomedes_netproto::wire::{Client, ext::JobNode, v1};
use indicatif::HumanCount;
use serde_json::{Value, json};

use super::show;

/// Whether the job was submitted with `--sink`.
fn has_sinks(job: &v1::Job) -> bool {
    serde_json::from_str::<Value>(&job.options).is_ok_and(|options| options["sink"].is_array())
}

/// Whether one of them is a server.
pub(in crate::cli) fn has_remote_sinks(job: &v1::Job) -> bool {
    let options: Value = serde_json::from_str(&job.options).unwrap_or_default();
    options["sink"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(Value::as_str)
        .any(|sink| sink.contains("://"))
}

/// Why the sinks of an ended job are still incomplete, if they are.
pub(super) async fn pending(client: &Client, job: &v1::Job) -> anyhow::Result<Option<String>> {
    if !has_sinks(job) {
        return Ok(None);
    }
    let mut nodes = show::fetch(client, show::with_nodes(&job.name)).await?.nodes;
    let request = v1::ListCopiesRequest { job: job.name.clone(), ..Default::default() };
    if nodes.iter().any(|node| node.status.is_none())
        && let Ok(mut parts) = dolomedes_server::results::copies::list(client, &request).await
    {
        // A copy can show that a node had delivered everything before it went down.
        parts.retain(|part| part.record.end.is_none() && part.best().cut < part.committed);
        nodes.retain(|node| {
            node.status.is_some() || parts.iter().any(|part| part.record.nodes.contains(&node.id))
        });
    }
    Ok(nodes.into_iter().find_map(|JobNode { id: node, status, error, .. }| match status {
        Some(reply) if reply.delivered => None,
        Some(reply) if !reply.trouble.is_empty() => {
            Some(format!("; waiting for node {node}: {}", reply.trouble))
        }
        Some(reply) => Some(format!("; node {node} is still delivering{}", text(&reply))),
        None => Some(format!("; waiting until node {node} is back or removed: {error}")),
    }))
}

/// An indented line for each `--sink` of a node. The default files come first and are left out.
pub(super) fn text(node: &v1::JobOnNodeReply) -> String {
    let line = |sink: &v1::SinkStatus| {
        let (lag, rejected) = (HumanCount(sink.lag), HumanCount(sink.rejected));
        let colon = if sink.error.is_empty() { "" } else { ": " };
        format!("\n    sink {}: lag {lag}, {rejected} rejected{colon}{}", sink.name, sink.error)
    };
    node.sinks.iter().skip(1).map(line).collect()
}

pub(super) fn json(node: &v1::JobOnNodeReply) -> Value {
    let object = |sink: &v1::SinkStatus| {
        let error = (!sink.error.is_empty()).then_some(&sink.error);
        json!({"name": sink.name, "lag": sink.lag, "rejected": sink.rejected, "error": error})
    };
    node.sinks.iter().map(object).collect()
}

/// Completes the addresses of databases from this machine's environment.
pub(super) fn apply_variables(options: &mut dolomedes_options::JobOptions) -> anyhow::Result<()> {
    for warning in dolomedes_sink::sink::apply_variables(&mut options.sink, None)? {
        eprintln!("warning: {warning}");
    }
    Ok(())
}
