//! The Explain service: `job why`.

use std::{sync::Arc, time::Duration};

use dolomedes_crawl::{
    config::{JobSpec, resolve},
    crawl::explain::{self, Evidence, Facts},
};
use dolomedes_document::url::{canonical, host_key};
use dolomedes_netproto::wire::v1::{self, explain_client::ExplainClient, explain_server::Explain};
use dolomedes_raft::{
    command::shards::{Query, owner, shard_name, slot_of},
    group::Group,
};
use futures_util::future::join_all;
use tokio::{runtime::Handle, sync::Semaphore, task::spawn_blocking, time::timeout};
use tonic::{Request, Response, Status};

use super::{bad, config_of, find, queue_name, shards::find_ended};
use crate::{
    api::{Answer, Api, read, there},
    jobs::{Spec, job_of},
};

/// How long a node may search its files. The client must get an answer before its own timeout.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(8);
/// Each search reads all of a job's records on this node.
const CONCURRENT_SEARCHES: usize = 2;

pub(in crate::api) struct ExplainService {
    api: Api,
    searches: Arc<Semaphore>,
}

fn internal(error: impl Into<anyhow::Error>) -> Status {
    Status::internal(format!("{:#}", error.into()))
}

#[tonic::async_trait]
impl Explain for ExplainService {
    async fn why(&self, request: Request<v1::WhyRequest>) -> Answer<v1::WhyReply> {
        let group = self.api.node.group_of(&queue_name(&request.get_ref().name));
        let there = there!(ExplainClient.why);
        self.api.rpc.serve(group, request, |group, request| self.answer(group, request), there).await
    }

    async fn search_node(&self, request: Request<v1::SearchNodeRequest>) -> Answer<v1::SearchNodeReply> {
        let here = |v1::SearchNodeRequest { name, url, .. }| async move {
            let dirs = self.api.store.stored(&name).await.map_err(internal)?;
            let turn = self.searches.clone().acquire_owned().await.map_err(internal)?;
            let search = move || {
                let (_turn, mut found) = (turn, Evidence::default());
                for dir in dirs {
                    found.merge(Evidence::search(
                        &dir.join("sinks"),
                        &dolomedes_sink::part::Disk(dir).page_files()?,
                        &url,
                    )?);
                }
                anyhow::Ok(v1::SearchNodeReply { evidence: serde_json::to_string(&found)? })
            };
            spawn_blocking(search).await.map_err(internal)?.map_err(internal)
        };
        self.api.rpc.serve_on(request.get_ref().node, request, here, there!(ExplainClient.search_node)).await
    }
}

impl ExplainService {
    pub(in crate::api) fn new(api: Api) -> Self {
        Self { api, searches: Arc::new(Semaphore::new(CONCURRENT_SEARCHES)) }
    }

    async fn answer(
        &self,
        group: Group,
        v1::WhyRequest { name, url }: v1::WhyRequest,
    ) -> Result<v1::WhyReply, Status> {
        let url = resolve::seed(&url).map_err(bad)?;
        let (info, spec) = find(&group, &name).await?;
        let spec = Spec::read(&spec.unwrap_or_default())
            .map_err(|error| Status::failed_precondition(format!("{error:#}")))?;
        let job = JobSpec { hash_seed: spec.hash_seed, ..config_of(&spec)?.job };
        let (query, now) = (Query::of(&info.name), group.now());
        let mut shards = read(&group, move |state| state.shard_report(&query, now)).await?.groups;
        let canonical =
            canonical::canonicalize(url.clone(), &spec.canonical_rules()).unwrap_or_else(|_| url.clone());
        let (shard, name) =
            (owner(&shards, slot_of(host_key(&canonical).as_bytes())), job_of(&name).to_owned());
        if !shards.is_empty() && (info.is_head() || shard != group.number()) {
            let request = v1::WhyRequest { name: shard_name(&name, shard), url: url.into() };
            return self.why(Request::new(request)).await.map(Response::into_inner);
        }
        shards.retain(|other| *other != shard);
        let (node, of_job, runtime) = (self.api.node.clone(), name.clone(), Handle::current());
        let elsewhere = move |fingerprint| runtime.block_on(find_ended(&node, &of_job, &shards, fingerprint));
        let facts = read(&group, move |state| Ok(Facts::read(state, info.id, &job, &url, &elsewhere)));
        let facts = facts.await?.map_err(bad)?;

        let (name, url) = (&name, facts.url.as_str());
        let searches = self.api.node.members().into_keys().map(|node| async move {
            let request =
                Request::new(v1::SearchNodeRequest { name: name.clone(), url: url.to_owned(), node });
            let cause = match timeout(self.api.node.extend(SEARCH_TIMEOUT), self.search_node(request)).await {
                Ok(Ok(reply)) => match serde_json::from_str(&reply.get_ref().evidence) {
                    Ok(found) => return Ok(found),
                    Err(error) => error.to_string(),
                },
                Ok(Err(status)) => status.message().to_owned(),
                Err(_) => format!("no reply within {} s", SEARCH_TIMEOUT.as_secs()),
            };
            Err(format!(
                "the records of node {node} were not searched, so this answer may be incomplete: {cause}"
            ))
        });
        let mut evidence = Evidence::default();
        for found in join_all(searches).await {
            match found {
                Ok(found) => evidence.merge(found),
                Err(gap) => evidence.gaps.push(gap),
            }
        }
        Ok(v1::WhyReply {
            answer: serde_json::to_string(&explain::of_job(name, facts, evidence)).map_err(internal)?,
        })
    }
}
