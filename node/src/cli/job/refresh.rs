//! `job refresh`: starts a round of a job's recrawl.

use clap::Args;
use dolomedes_netproto::{
    call,
    wire::{
        Client,
        v1::{self, rounds_client::RoundsClient},
    },
};

use super::{lifecycle::condition, say, wait};
use crate::cli::strictness::Strictness;
use crate::cli::{Exit, to::To};

#[derive(Args)]
pub(super) struct RefreshArgs {
    #[command(flatten)]
    to: To,
    /// Job name
    name: String,
    /// Wait until the job ends
    #[arg(long)]
    wait: bool,
    #[command(flatten)]
    strictness: Strictness,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

pub(super) async fn run(
    RefreshArgs { to, name, wait: waits, strictness, json }: RefreshArgs,
) -> anyhow::Result<Exit> {
    anyhow::ensure!(waits || !strictness.strict, crate::cli::Usage(anyhow::anyhow!(super::NEEDS_WAIT)));
    let (client, name) = (to.client()?, name.as_str());
    if waits {
        let options: serde_json::Value =
            serde_json::from_str(&client.show_job(name).await?.options).unwrap_or_default();
        let advice = "a job with --every never ends; leave out --wait";
        anyhow::ensure!(options["every"].is_null(), crate::cli::Usage(anyhow::anyhow!(advice)));
    }
    let call = |to| {
        call!(
            to,
            RoundsClient.refresh_job(v1::RefreshJobRequest { name: name.to_owned(), ..Default::default() })
        )
    };
    let started = client.with_members(call).await?.into_inner().started;
    let action = if started {
        "has started a new round"
    } else {
        "has not ended its last round, so no new one starts"
    };
    let text = format!("job {name} {action}; {}", condition(&client.show_job(name).await?));
    if waits {
        eprintln!("{text}");
        return wait(&client, name, json, strictness, None).await;
    }
    say(&if json { serde_json::json!({"name": name, "started": started}).to_string() } else { text })
}

/// The job's current round.
pub(in crate::cli) async fn round(client: &Client, name: &str) -> anyhow::Result<v1::Round> {
    let call = |to| call!(to, RoundsClient.show_round(v1::ShowRoundRequest { name: name.to_owned() }));
    Ok(client.with_members(call).await?.into_inner())
}
