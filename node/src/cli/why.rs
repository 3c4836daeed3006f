//! `dolomedes why` and `job why`: what happened to one URL.

use std::{io::Write as _, path::PathBuf};

use anyhow::Context as _;
use clap::Args;
use dolomedes_crawl::{
    config::resolve,
    crawl::explain::{self, Answer},
};
use dolomedes_netproto::{
    call,
    wire::v1::{self, explain_client::ExplainClient},
};

use super::{Exit, Usage, to::To};

#[derive(Args)]
pub(super) struct WhyArgs {
    /// The URL to explain
    url: String,
    /// The --name of the crawl
    #[arg(long, value_name = "NAME", conflicts_with = "data_dir")]
    name: Option<super::crawl::identity::Name>,
    /// Data directory of the crawl, which may be running
    #[arg(long, value_name = "DIR", default_value = "dolomedes-data")]
    data_dir: PathBuf,
    /// Output directory, if it was moved after the last run
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

#[derive(Args)]
pub(super) struct JobWhyArgs {
    #[command(flatten)]
    to: To,
    /// Job name
    name: String,
    /// The URL to explain
    url: String,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

pub(super) fn run(WhyArgs { url, name, data_dir, out, json }: WhyArgs) -> anyhow::Result<Exit> {
    let data_dir = name.map_or(data_dir, |name| name.data_dir());
    let url = resolve::seed(&url).map_err(Usage)?;
    print(&explain::in_data_dir(&data_dir, out.as_deref(), &url)?, json)
}

pub(super) async fn run_for_job(JobWhyArgs { to, name, url, json }: JobWhyArgs) -> anyhow::Result<Exit> {
    let request = &v1::WhyRequest { name, url: resolve::seed(&url).map_err(Usage)?.into() };
    let call = |to| call!(to, ExplainClient.why(request.clone()));
    let reply = to.client()?.with_members(call).await?;
    let answer = serde_json::from_str(&reply.get_ref().answer);
    print(&answer.context("cannot read the cluster's answer; use the release that the cluster runs")?, json)
}

fn print(answer: &Answer, json: bool) -> anyhow::Result<Exit> {
    let text = if json { serde_json::to_string(answer)? } else { answer.to_string() };
    writeln!(std::io::stdout(), "{text}").context("cannot write to standard output")?;
    Ok(Exit::Done)
}
