//! When jobs ran, run next and expire.

use std::collections::BTreeMap;

use dolomedes_netproto::{
    call,
    wire::{
        Client,
        v1::{self, times_client::TimesClient},
    },
};
use dolomedes_options::clock::rfc3339_ms;

use crate::cli::optional;

/// The times of the job `name`, or of all if that is empty. None are known while group 0 is unavailable.
pub(super) fn fetch(client: &Client, name: &str) -> impl Future<Output = BTreeMap<String, v1::JobTimes>> {
    let request = v1::ListTimesRequest { name: name.to_owned() };
    let reply = optional::start(client, "the times of jobs", move |to| {
        call!(to, TimesClient.list_times(request.clone()))
    });
    async {
        reply.await.unwrap_or_default().jobs.into_iter().map(|times| (times.name.clone(), times)).collect()
    }
}

/// To the second.
fn date(unix_ms: u64) -> String {
    format!("{}Z", rfc3339_ms(unix_ms).get(..19).unwrap_or_default())
}

/// An indented line with the times that have passed.
pub(super) fn past(times: &v1::JobTimes) -> String {
    let mut parts = Vec::new();
    for (event, time) in
        [("created", times.created_ms), ("started", times.started_ms), ("ended", times.ended_ms)]
    {
        parts.extend(time.map(|time| format!("{event} {}", date(time))));
    }
    if parts.is_empty() { String::new() } else { format!("\n  {}", parts.join(", ")) }
}

/// An indented line for the next round, or for the deletion.
pub(super) fn future(times: &v1::JobTimes) -> String {
    match (times.next_round_ms, times.skipped_rounds, times.expires_ms) {
        (Some(next), 0, _) => format!("\n  next round at {}", date(next)),
        (Some(next), skipped, _) => {
            format!(
                "\n  next round at {}; {skipped} skipped, because the latest was still running",
                date(next)
            )
        }
        (None, _, Some(expiry)) => format!("\n  expires at {}, with its results", date(expiry)),
        (None, _, None) => String::new(),
    }
}

/// [`future`] of a job that has just been submitted or updated.
pub(super) async fn outlook(client: &Client, name: &str) -> String {
    fetch(client, name).await.get(name).map_or_default(future)
}
