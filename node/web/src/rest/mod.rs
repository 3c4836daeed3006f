//! The HTTP API for programs: a subset of Firecrawl's under `/v2` and `/v1`, our own under `/v1/jobs`, and MCP. Like the dashboard, it calls the node's
//! gRPC services in process with the caller's token.

mod browser;
mod changes;
mod crawls;
mod differences;
mod document;
mod error;
mod files;
mod flags;
mod jobs;
mod map;
mod mcp;
mod operations;
mod options;
mod outgoing;
mod progress;
mod repair;
mod results;
mod rules;
mod schemas;
mod scrape;
mod sites;
mod team;
mod tracking;
mod version_one;
mod watch;
mod webhooks;
mod why;

use std::{sync::Arc, time::Duration};

use aws_lc_rs::hmac;
use axum::{
    Extension, Router,
    extract::{DefaultBodyLimit, FromRequestParts, Request, State, rejection::ExtensionRejection},
    middleware::{Next, from_fn_with_state},
    response::Response,
    routing::get,
};
use dolomedes_crawl::crawl::{Requester, Scraper};
use dolomedes_netproto::admission::Seats;
use dolomedes_netproto::wire::v1::{
    self, jobs_client::JobsClient, monitor_client::MonitorClient, results_client::ResultsClient,
};
use dolomedes_options::{JobOptions, clock::Clock};
use dolomedes_raft::cluster::ClusterNode;
use dolomedes_server::{api::Role, jobs::Policy};
use futures_util::{StreamExt as _, future::BoxFuture};
use http::{StatusCode, request::Parts};
use parking_lot::Mutex;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::Instant,
};
use tokio_util::task::AbortOnDropHandle;
use tonic::{Code, Status, service::Routes};

pub use self::flags::ApiFlags;
use self::{browser::Browser, error::Error};
use super::{
    backend::Caller,
    guard::{self, Transport},
    routes::App,
};

/// Requests in progress; further ones get 429.
const MAX_REQUESTS: usize = 96;
/// The same for streams and downloads, which do not count as requests.
const MAX_TRANSFERS: usize = 1_024;
/// The streams that read their next lines at a time, which takes each a few MB.
const MAX_BATCHES: usize = 16;
const MAX_BODY_BYTES: usize = 2 << 20;
const BODY_TIMEOUT: Duration = Duration::from_secs(30);
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a call is repeated while the cluster is unavailable. Clients give up on the first error.
const RETRY_TIME: Duration = Duration::from_secs(45);
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// Makes an idempotent gRPC call with the token of a [`Call`], and repeats it during a failover.
macro_rules! ask {
    ($call:ident, $client:ident.$method:ident($message:expr)) => {{
        let (call, message) = (&$call, $message);
        call.repeat(move || {
            let request = call.caller.request(Clone::clone(&message));
            Box::pin(dolomedes_netproto::call!(call.api.services.clone(), $client.$method(request)))
        })
    }};
}
use ask;

/// The state of the API on a node.
pub struct Api {
    services: Routes,
    node: Arc<ClusterNode>,
    /// See `--allow-http`.
    clear_text_hosts: Vec<url::Host>,
    /// What the operator has set for all requests.
    defaults: JobOptions,
    /// The certificates of `--ca-file`, which travel with each job.
    ca: String,
    /// For crawls and batches, which nobody knows by name.
    expire_after: Option<String>,
    /// Keeps callers within those.
    policy: Policy,
    scraper: Scraper,
    browser: Browser,
    requests: Arc<Semaphore>,
    transfers: Arc<Semaphore>,
    batches: Semaphore,
    outgoing: outgoing::Outgoing,
    watchers: Arc<Semaphore>,
    /// Bounds their memory.
    downloads: Semaphore,
    /// Sends them for as long as the API exists, if it has a secret.
    webhooks: Option<AbortOnDropHandle<()>>,
}

dolomedes_raft::thread_safe!(Api {
    services,
    node,
    clear_text_hosts,
    defaults,
    ca,
    expire_after,
    policy,
    scraper,
    browser,
    requests,
    transfers,
    batches,
    outgoing,
    watchers,
    downloads,
    webhooks
});

impl Api {
    /// An API that calls the gRPC `services`, and renders with the browsers of `node_policy`.
    pub fn new(
        services: Routes,
        flags: &ApiFlags,
        node_policy: &Policy,
        server: &dolomedes_server::api::Api,
        clock: Clock,
    ) -> anyhow::Result<Self> {
        let has_browser = node_policy.browsers.find().is_ok();
        let (mut defaults, mut config) = flags.resolve(has_browser)?;
        config.render.pool = node_policy.browsers.clone();
        let mut webhooks = None;
        if let Some(secret) = flags.webhook_secret.as_ref().filter(|secret| !secret.is_empty()) {
            let requester = Requester::new(&config.network, false, 0, clock)?;
            let key = hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes());
            let sender = webhooks::Sender { server: server.clone(), requester, key };
            webhooks = Some(AbortOnDropHandle::new(tokio::spawn(sender.run())));
        }
        config.network.signer = node_policy.signer_for(&defaults)?;
        let hosts = (!defaults.politeness_per_job).then(|| node_policy.hosts.clone());
        let renders_by_default = has_browser && flags.options.0.rendering.render.is_none();

        Ok(Self {
            webhooks,
            downloads: Semaphore::new(1),
            // Each may need a temporary file.
            transfers: Arc::new(Semaphore::new(
                MAX_TRANSFERS.min(Seats::of_process().occupancy().limit.div_ceil(4)),
            )),
            batches: Semaphore::new(MAX_BATCHES),
            outgoing: outgoing::Outgoing::new(),
            watchers: Arc::new(Semaphore::new(watch::MAX_WATCHERS)),
            node: server.node.clone(),
            clear_text_hosts: flags.allow_http.clone(),
            services: services.prepare(),
            scraper: Scraper::new(&config, hosts, clock)?,
            expire_after: defaults.expire_after.take(),
            ca: flags.certificates()?,
            defaults,
            policy: flags.policy()?,
            browser: Browser::new(node_policy.browsers.clone(), renders_by_default),
            requests: Arc::new(Semaphore::new(MAX_REQUESTS)),
        })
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
    slot: Arc<Mutex<OwnedSemaphorePermit>>,
}

impl<S: Send + Sync> FromRequestParts<S> for Call {
    type Rejection = ExtensionRejection;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ExtensionRejection> {
        Ok(Extension::from_request_parts(parts, state).await?.0)
    }
}

impl Call {
    /// Gives back the slot of a request, which a slow reader would keep from others.
    fn become_transfer(&self) -> Result<(), Error> {
        let slot = self.api.transfers.clone().try_acquire_owned();
        *self.slot.lock() = slot
            .map_err(|_| Error::busy("too many streams and downloads are open; try again", Duration::ZERO))?;
        Ok(())
    }

    /// See [`ask`].
    async fn repeat<'a, T>(
        &self,
        call: impl Fn() -> BoxFuture<'a, Result<tonic::Response<T>, Status>>,
    ) -> Result<T, Error> {
        let deadline = Instant::now() + RETRY_TIME;
        loop {
            let status = match tokio::time::timeout_at(deadline, call()).await {
                Ok(Ok(reply)) => return Ok(reply.into_inner()),
                Ok(Err(status)) => status,
                Err(_) => Status::unavailable("the cluster does not answer"),
            };
            let may_pass = matches!(status.code(), Code::Unavailable | Code::Unknown);
            if !may_pass || Instant::now() + RETRY_DELAY >= deadline {
                return Err(status.into());
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    async fn job(&self, name: &str) -> Result<v1::Job, Error> {
        ask!(self, JobsClient.show_job(v1::ShowJobRequest { name: name.to_owned() })).await
    }

    async fn all_jobs(&self) -> Result<Vec<v1::Job>, Error> {
        Ok(ask!(self, JobsClient.list_jobs(v1::ListJobsRequest::default())).await?.jobs)
    }

    async fn set_state(&self, name: &str, state: v1::JobState) -> Result<(), Error> {
        let request = v1::SetJobStateRequest { name: name.to_owned(), state: state.into() };
        ask!(self, JobsClient.set_job_state(request)).await.map(drop)
    }

    /// Submits a job within the operator's limits, and returns whether it is new.
    async fn submit(&self, name: &str, seeds: Vec<String>, options: JobOptions) -> Result<bool, Error> {
        let mut defaults = self.api.defaults.clone();
        if options.rendering.render.is_none() && self.api.browser.reason_to_skip().await.is_some() {
            defaults.rendering.render = None;
        }
        let options = flags::within(options, &defaults, &self.api.policy)?;
        let options =
            serde_json::to_string(&dolomedes_server::jobs::spec::set_options(&options).map_err(Error::bad)?)
                .map_err(Error::bad)?;
        let request = v1::SubmitJobRequest { name: name.to_owned(), seeds, options, ca: self.api.ca.clone() };
        Ok(ask!(self, JobsClient.submit_job(request)).await?.created)
    }

    async fn results(
        &self,
        name: &str,
        kind: v1::ResultKind,
        cursor: &str,
    ) -> Result<v1::ReadResultsReply, Error> {
        let request =
            v1::ReadResultsRequest { name: name.to_owned(), kind: kind.into(), cursor: cursor.to_owned() };
        let mut reply = ask!(self, ResultsClient.read_results(request)).await?;
        if reply.missing_records > 0 {
            reply.problems.push(format!(
                "at least {} records were on nodes that have been removed",
                reply.missing_records
            ));
        }
        Ok(reply)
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
    mut request: Request,
    next: Next,
) -> Result<Response, Error> {
    watch::take_token(request.headers_mut());
    match begin(&app, transport, request.headers()).await {
        Ok(mut call) => {
            call.version = if request.uri().path().starts_with("/v1/") { 1 } else { 2 };
            request.extensions_mut().insert(call.clone());
            call.api.outgoing.bound(next.run(request).await).await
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

async fn begin(app: &App, transport: Transport, headers: &http::HeaderMap) -> Result<Call, Error> {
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
    if crate::relay::is_for_another(headers, api.node.dir().path()) {
        return Err(Error::bad(
            "the server at this address uses another data directory; give each --data-dir its own --listen port",
        ));
    }
    let permit = api.requests.clone().try_acquire_owned();
    let permit = permit.map_err(|_| {
        Error::busy(format!("{MAX_REQUESTS} requests are in progress; try again"), Duration::ZERO)
    })?;
    let is_https = transport.tls || headers.get("x-forwarded-proto").is_some_and(|scheme| scheme == "https");
    let host = headers.get(http::header::HOST).and_then(|host| host.to_str().ok()).unwrap_or("localhost");
    let origin = format!("{}://{host}", if is_https { "https" } else { "http" });
    let call =
        Call { api, caller: backend.caller(headers), origin, version: 2, slot: Arc::new(Mutex::new(permit)) };
    if backend.needs_token() {
        // Before a stranger's body is read.
        ask!(call, MonitorClient.health(v1::HealthRequest {})).await?;
    }
    Ok(call)
}
