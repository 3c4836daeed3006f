//! The HTTP API for programs: a subset of Firecrawl's under `/v2` and `/v1`, our own under `/v1/jobs`, and MCP. Like the dashboard, it calls the node's
//! gRPC services in process with the caller's token.

mod browser;
mod crawls;
mod document;
mod error;
mod flags;
mod jobs;
mod map;
mod mcp;
mod operations;
mod options;
mod progress;
mod results;
mod rules;
mod schemas;
mod scrape;
mod team;
mod version_one;
mod watch;
pub(super) mod webhooks;

use std::{sync::Arc, time::Duration};

use aws_lc_rs::hmac;
use axum::{
    Extension, Router,
    extract::{DefaultBodyLimit, Request, State},
    middleware::{Next, from_fn_with_state},
    response::Response,
    routing::get,
};
use dolomedes_crawl::crawl::{Requester, Scraper};
use dolomedes_netproto::wire::v1::{
    self, jobs_client::JobsClient, monitor_client::MonitorClient, results_client::ResultsClient,
};
use dolomedes_options::{JobOptions, clock::Clock};
use dolomedes_raft::cluster::ClusterNode;
use futures_util::StreamExt as _;
use http::StatusCode;
use tokio::{sync::Semaphore, time::Instant};
use tokio_util::task::AbortOnDropHandle;
use tonic::{Code, Status, service::Routes};

pub use self::flags::ApiFlags;
use self::{browser::Browser, error::Error, flags::Dialect};
use super::{
    backend::Caller,
    guard::{self, Transport},
    listener::Activity,
    routes::App,
};
use crate::{
    api::{MAX_RESULT_BYTES, ResultReader, Role},
    jobs::Policy,
};

/// Requests in progress; further ones get 429. It is below the listener's limit on connections.
const MAX_REQUESTS: usize = 96;
const MAX_BODY_BYTES: usize = 2 << 20;
const BODY_TIMEOUT: Duration = Duration::from_secs(30);
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a call is repeated while the cluster is unavailable. Clients give up on the first error.
const RETRY_TIME: Duration = Duration::from_secs(45);
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// The state of the API on a node.
pub struct Api {
    services: Routes,
    node: Arc<ClusterNode>,
    dialect: Dialect,
    /// See `--allow-http`.
    clear_text_hosts: Vec<url::Host>,
    /// What the operator has set for all requests.
    defaults: JobOptions,
    /// For crawls and batches, which nobody knows by name.
    expire_after: Option<String>,
    /// Keeps callers within those.
    policy: Policy,
    scraper: Scraper,
    browser: Browser,
    requests: Arc<Semaphore>,
    watchers: Arc<Semaphore>,
    /// Bounds their memory.
    downloads: Semaphore,
    /// Sends them for as long as the API exists, if it has a secret.
    webhooks: Option<AbortOnDropHandle<()>>,
}

impl Api {
    /// An API that calls the gRPC `services`, and renders with the browsers of `node_policy`.
    pub fn new(
        services: Routes,
        flags: &ApiFlags,
        node_policy: &Policy,
        node: &Arc<ClusterNode>,
        reader: ResultReader,
        clock: Clock,
    ) -> anyhow::Result<Self> {
        let has_browser = node_policy.browsers.find().is_ok();
        let (defaults, mut config) = flags.resolve(has_browser)?;
        config.render.pool = node_policy.browsers.clone();
        let send = |secret: &String| {
            let requester = Requester::new(&config.network, false, 0, clock)?;
            let key = hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes());
            anyhow::Ok(AbortOnDropHandle::new(tokio::spawn(
                webhooks::Sender { node: node.clone(), reader, requester, key }.run(),
            )))
        };
        Ok(Self {
            webhooks: flags
                .webhook_secret
                .as_ref()
                .filter(|secret| !secret.is_empty())
                .map(send)
                .transpose()?,
            downloads: Semaphore::new(1),
            watchers: Arc::new(Semaphore::new(watch::MAX_WATCHERS)),
            node: node.clone(),
            dialect: flags.dialect.unwrap_or_default(),
            clear_text_hosts: flags.allow_http.clone(),
            services: services.prepare(),
            scraper: Scraper::new(
                &config,
                (!defaults.politeness_per_job).then(|| node_policy.hosts.clone()),
                clock,
            )?,
            defaults,
            expire_after: flags.expire_after.clone(),
            policy: flags.policy()?,
            browser: Browser::new(node_policy.browsers.clone(), has_browser && flags.render.is_none()),
            requests: Arc::new(Semaphore::new(MAX_REQUESTS)),
        })
    }

    fn jobs(&self) -> JobsClient<Routes> {
        JobsClient::new(self.services.clone()).max_decoding_message_size(MAX_RESULT_BYTES)
    }
}

/// One admitted request.
#[derive(Clone)]
struct Call {
    api: Arc<Api>,
    caller: Caller,
    /// Such as `http://127.0.0.1:3002`, as the client has addressed us.
    origin: String,
    /// 1 for Firecrawl's routes under `/v1`, and otherwise 2.
    version: u8,
    /// Held until the last clone is gone, which for a stream is its end.
    _slot: Arc<(tokio::sync::OwnedSemaphorePermit, Option<super::listener::Busy>)>,
}

impl Call {
    /// Version 1 has never had another meaning than Firecrawl's.
    fn dialect(&self) -> Dialect {
        if self.version == 1 { Dialect::Firecrawl } else { self.api.dialect }
    }

    /// Makes an idempotent gRPC call, and repeats it during a failover.
    async fn ask<Q: Clone, T, F>(
        &self,
        message: Q,
        call: impl Fn(Arc<Api>, tonic::Request<Q>) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<tonic::Response<T>, Status>>,
    {
        let deadline = Instant::now() + RETRY_TIME;
        loop {
            let answer = tokio::time::timeout_at(
                deadline,
                call(self.api.clone(), self.caller.request(message.clone())),
            )
            .await;
            match answer.unwrap_or_else(|_| Err(Status::unavailable("the cluster does not answer"))) {
                Err(status)
                    if matches!(status.code(), Code::Unavailable | Code::Unknown)
                        && Instant::now() + RETRY_DELAY < deadline =>
                {
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                answer => return Ok(answer?.into_inner()),
            }
        }
    }

    async fn job(&self, name: &str) -> Result<v1::Job, Error> {
        self.ask(v1::ShowJobRequest { name: name.to_owned() }, async |api, request| {
            api.jobs().show_job(request).await
        })
        .await
    }

    async fn all_jobs(&self) -> Result<Vec<v1::Job>, Error> {
        Ok(self
            .ask(v1::ListJobsRequest::default(), async |api, request| api.jobs().list_jobs(request).await)
            .await?
            .jobs)
    }

    async fn set_state(&self, name: &str, state: v1::JobState) -> Result<(), Error> {
        let request = v1::SetJobStateRequest { name: name.to_owned(), state: state.into() };
        self.ask(request, async |api, request| api.jobs().set_job_state(request).await).await.map(drop)
    }

    /// Submits a job within the operator's limits, and returns whether it is new.
    async fn submit(&self, name: &str, seeds: Vec<String>, options: JobOptions) -> Result<bool, Error> {
        let mut defaults = self.api.defaults.clone();
        if options.rendering.render.is_none() && self.api.browser.reason_to_skip().await.is_some() {
            defaults.rendering.render = None;
        }
        let options = flags::within(options, &defaults, &self.api.policy)?;
        let options = serde_json::to_string(&crate::jobs::spec::set_options(&options).map_err(Error::bad)?)
            .map_err(Error::bad)?;
        let request = v1::SubmitJobRequest { name: name.to_owned(), seeds, options, ca: String::new() };
        Ok(self.ask(request, async |api, request| api.jobs().submit_job(request).await).await?.created)
    }

    async fn results(
        &self,
        name: &str,
        kind: v1::ResultKind,
        cursor: &str,
    ) -> Result<v1::ReadResultsReply, Error> {
        let request =
            v1::ReadResultsRequest { name: name.to_owned(), kind: kind.into(), cursor: cursor.to_owned() };
        let mut reply = self
            .ask(request, async |api, request| {
                ResultsClient::new(api.services.clone())
                    .max_decoding_message_size(MAX_RESULT_BYTES)
                    .read_results(request)
                    .await
            })
            .await?;
        if reply.missing_records > 0 {
            reply.problems.push(format!(
                "at least {} records were on nodes that have been removed",
                reply.missing_records
            ));
        }
        Ok(reply)
    }

    /// Why this node cannot run a job that has failed.
    async fn failure(&self, job: &v1::Job) -> Result<Option<String>, Error> {
        if job.state() != v1::JobState::Failed {
            return Ok(None);
        }
        let request = v1::JobOnNodeRequest { name: job.name.clone(), node: self.api.node.number(), lines: 0 };
        Ok(Some(self.ask(request, async |api, request| api.jobs().job_on_node(request).await).await?.trouble))
    }

    /// Why this node does not crawl a job that has work.
    async fn waiting(&self, job: &v1::Job) -> Result<Option<String>, Error> {
        if job.state() != v1::JobState::Running {
            return Ok(None);
        }
        let request = v1::JobOnNodeRequest { name: job.name.clone(), node: self.api.node.number(), lines: 0 };
        let reason = self.ask(request, async |api, request| {
            let reply = api.jobs().job_on_node(request).await?;
            let reason = reply.metadata().get(crate::jobs::WAITING).and_then(|reason| reason.to_str().ok());
            Ok(tonic::Response::new(reason.map(str::to_owned)))
        });
        reason.await
    }

    /// For work that no gRPC service checks.
    async fn require_write(&self) -> Result<(), Error> {
        let reply = MonitorClient::new(self.api.services.clone())
            .health(self.caller.request(v1::HealthRequest {}))
            .await?;
        match reply.extensions().get() {
            Some(Role::Read) => {
                Err(Error::new(StatusCode::FORBIDDEN, "this needs a token with the role `write`"))
            }
            _ => Ok(()),
        }
    }
}

pub(super) fn router(app: Arc<App>) -> Router<Arc<App>> {
    let add = |router: Router<_>, operation: operations::Operation| {
        router.route(&operation.path, operation.handler)
    };
    let router = operations::all().into_iter().fold(Router::new(), add);
    let wrong_method = async || {
        Error::new(StatusCode::METHOD_NOT_ALLOWED, "this path has other methods; see /v1/openapi.json")
    };
    let unknown = async |uri: http::Uri| {
        let text = format!(
            "{} is not supported; this server has scrape, map, crawl and batch/scrape under /v2 and /v1, and /v1/jobs",
            uri.path()
        );
        Error::new(StatusCode::NOT_FOUND, text)
    };
    router
        .route("/mcp", axum::routing::any(mcp::serve))
        .route_layer(from_fn_with_state(app, admit))
        .method_not_allowed_fallback(wrong_method)
        .route("/v1/openapi.json", get(async || axum::Json(operations::document())))
        .route("/v1/{*rest}", axum::routing::any(unknown))
        .route("/v2/{*rest}", axum::routing::any(unknown))
        .layer(DefaultBodyLimit::max(MAX_BODY_BYTES))
}

async fn admit(
    State(app): State<Arc<App>>,
    Extension(transport): Extension<Transport>,
    Extension(activity): Extension<Activity>,
    mut request: Request,
    next: Next,
) -> Result<Response, Error> {
    watch::take_token(request.headers_mut());
    match begin(&app, transport, &activity, request.headers()).await {
        Ok(mut call) => {
            call.version = if request.uri().path().starts_with("/v1/") { 1 } else { 2 };
            request.extensions_mut().insert(call.clone());
            Ok(next.run(request).await)
        }
        Err(error) => {
            // An unread body would close the connection under a client that is about to try again.
            let mut body = request.into_body().into_data_stream();
            let _ =
                tokio::time::timeout(DRAIN_TIMEOUT, async { while let Some(Ok(_)) = body.next().await {} })
                    .await;
            Err(error)
        }
    }
}

async fn begin(
    app: &App,
    transport: Transport,
    activity: &Activity,
    headers: &http::HeaderMap,
) -> Result<Call, Error> {
    let deadline = Instant::now() + RETRY_TIME;
    while app.backend().is_err() && Instant::now() < deadline {
        tokio::time::sleep(RETRY_DELAY).await;
    }
    let backend = app.backend()?;
    let is_allowed =
        |api: &Arc<Api>| guard::host(headers).is_some_and(|host| api.clear_text_hosts.contains(&host));
    let transport = Transport { allows_clear_text: app.api.get().is_some_and(is_allowed), ..transport };
    guard::check_program(transport, headers, backend.needs_token()).map_err(Status::permission_denied)?;
    let api = app
        .api
        .get()
        .cloned()
        .ok_or_else(|| Status::not_found("`dolomedes crawl` has no API; run `dolomedes serve`"))?;
    let permit = api.requests.clone().try_acquire_owned();
    let permit = permit.map_err(|_| {
        Error::busy(format!("{MAX_REQUESTS} requests are in progress; try again"), Duration::ZERO)
    })?;
    let is_https = transport.tls || headers.get("x-forwarded-proto").is_some_and(|scheme| scheme == "https");
    let host = headers.get(http::header::HOST).and_then(|host| host.to_str().ok()).unwrap_or("localhost");
    let origin = format!("{}://{host}", if is_https { "https" } else { "http" });
    let call = Call {
        api,
        caller: backend.caller(headers),
        origin,
        version: 2,
        _slot: Arc::new((permit, Some(activity.busy()))),
    };
    if backend.needs_token() {
        // Before a stranger's body is read.
        call.ask(v1::HealthRequest {}, async |api, request| {
            MonitorClient::new(api.services.clone()).health(request).await
        })
        .await?;
    }
    Ok(call)
}
