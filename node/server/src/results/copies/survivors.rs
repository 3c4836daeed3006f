//! Without a quorum: finds the results of nodes that are down in the copies on those that are up.

use std::collections::BTreeMap;

use dolomedes_netproto::{
    call,
    wire::{
        Client, ClientError,
        v1::{self, copies_client::CopiesClient},
    },
};

use super::{
    plan::{View, holder},
    reader,
};
use crate::{
    jobs::{Part, job_of},
    results::export::{self, Chunks, Input},
};

/// The parts of the newest job of each name, as far as `nodes` have them. A copy may lack the last records.
pub async fn surviving_parts(client: &Client, nodes: &[u64]) -> Result<Vec<View>, ClientError> {
    let mut views = BTreeMap::<Part, View>::new();
    let mut newest = BTreeMap::new();
    for &node in nodes {
        let call =
            |to| call!(to, CopiesClient.list_stored(v1::ListStoredRequest { node, ..Default::default() }));
        for copy in client.with_members(call).await?.into_inner().parts {
            let Some(id) = copy.id.clone() else { continue };
            let queue = newest.entry(id.job.clone()).or_default();
            *queue = id.queue.max(*queue);
            let view = views.entry(Part::of(&id)).or_default();
            if let Some(record) = copy.record.as_ref().filter(|_| view.record.end.is_none()) {
                view.record = record.clone();
            }
            view.record.id = Some(id);
            view.stored.push(copy);
        }
    }

    views.retain(|part, view| newest.get(&view.id().job) == Some(&part.job.1) && view.best().sequence > 0);
    Ok(views.into_values().collect())
}

/// The parts of a job that ExportStored gives on none of `nodes`, but of which they have copies. Also returns the nodes that
/// fetched them.
pub async fn export_survivors(
    client: &Client,
    job: &str,
    nodes: &[u64],
) -> Result<(Vec<u64>, Chunks), ClientError> {
    let is_held = |copy: &v1::StoredPart| {
        copy.is_original || copy.record.as_ref().is_some_and(|record| holder(record) == copy.node)
    };
    let mut views = surviving_parts(client, nodes).await?;
    views.retain(|view| job_of(&view.id().job) == job && !view.stored.iter().any(is_held));
    let inputs = views.iter().map(|view| Input::Checked(Box::new(reader(client, view)))).collect();
    Ok((views.iter().map(|view| view.id().origin).collect(), export::stream(inputs, None)))
}
