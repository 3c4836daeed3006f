//! Paths, response headers and error codes of the HTTP endpoint.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use axum::{
    Extension, Json, Router,
    extract::{Path, Request, State},
    middleware::{Next, from_fn, from_fn_with_state, map_response},
    response::{IntoResponse, Response},
    routing::{get, post},
};
use dolomedes_netproto::wire::v1;
use dolomedes_server::health::STARTING;
use http::{HeaderValue, StatusCode, header};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tonic::{Code, Status};

use super::{
    backend::{Backend, Caller, JobDetail, Overview},
    guard::{self, Transport},
};

const API_TIMEOUT: Duration = Duration::from_secs(8);

macro_rules! assets {
    ($($file:literal)*) => { &[$((concat!("/", $file), include_str!(concat!("assets/", $file)))),*] };
}

/// Path and content.
const ASSETS: &[(&str, &str)] = assets! {
    "index.html" "style.css" "icon.svg" "app.js" "chart.js" "dom.js" "job.js" "overview.js" "widgets.js"
    "run/api.js" "run/causes.js" "run/controls.js" "run/create.js" "run/download.js" "run/drafts.js" "run/edit.js"
    "run/editor.js" "run/exclusions.js" "run/home.js" "run/items.js" "run/jobs.js" "run/options.js"
    "run/record.js" "run/refusals.js" "run/remedies.js" "run/results.js" "run/rounds.js" "run/route.js"
    "run/rules.js" "run/schedule.js" "run/settings.js" "run/style.css" "run/views.js" "run/why.js"
    "result/changes.js" "result/current.js" "result/history.js" "result/shortfalls.js" "result/sites.js"
    "result/snapshot.js" "result/summary.js" "result/view.js"
};
const HEADERS: [(&str, &str); 6] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'",
    ),
    ("x-content-type-options", "nosniff"),
    ("x-frame-options", "DENY"),
    ("referrer-policy", "no-referrer"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cache-control", "no-store"),
];

pub(super) struct App {
    pub backend: OnceLock<Box<dyn Backend>>,
    pub api: OnceLock<Arc<super::Api>>,
}

impl App {
    pub(super) fn backend(&self) -> Result<&dyn Backend, Status> {
        self.backend.get().map(Box::as_ref).ok_or_else(|| Status::unavailable(STARTING))
    }
}

pub(super) fn router(app: Arc<App>) -> Router {
    let public = Router::new()
        .route("/readyz", get(ready))
        .route("/readyz/voter", get(ready_to_vote))
        .route("/metrics", get(metrics))
        .route_layer(from_fn(admit_public));
    let api = Router::new()
        .route("/api/overview", get(overview))
        .route("/api/jobs/{name}", get(job))
        .route("/api/jobs/{name}/{action}", post(act))
        .route_layer(from_fn_with_state(app.clone(), admit_api));
    let mut router =
        public.merge(api).merge(super::rest::router(app.clone())).route("/healthz", get(|| async { "ok\n" }));
    for &(path, content) in ASSETS {
        let (path, kind) = match path.rsplit('.').next() {
            Some("html") => ("/", "text/html; charset=utf-8"),
            Some("css") => (path, "text/css; charset=utf-8"),
            Some("svg") => (path, "image/svg+xml"),
            _ => (path, "text/javascript; charset=utf-8"),
        };
        router = router.route(path, get(move || async move { ([(header::CONTENT_TYPE, kind)], content) }));
    }
    router
        .fallback(|| async { (StatusCode::NOT_FOUND, "not found; try /, /metrics, /healthz or /readyz\n") })
        .layer(map_response(add_headers))
        .with_state(app)
}

async fn add_headers(mut response: Response) -> Response {
    for (name, value) in HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

async fn admit_public(Extension(transport): Extension<Transport>, request: Request, next: Next) -> Response {
    match guard::check_public(transport, request.headers()) {
        Ok(()) => next.run(request).await,
        Err(reason) => (StatusCode::FORBIDDEN, format!("{reason}\n")).into_response(),
    }
}

async fn admit_api(
    State(app): State<Arc<App>>,
    Extension(transport): Extension<Transport>,
    mut request: Request,
    next: Next,
) -> Result<Response, ApiError> {
    guard::check_api(transport, request.headers(), app.backend()?.needs_token())
        .map_err(Status::permission_denied)?;
    let caller = app.backend()?.caller(request.headers());
    request.extensions_mut().insert(caller);
    let response = tokio::time::timeout(API_TIMEOUT, next.run(request)).await;
    response.map_err(|_| Status::unavailable("the request timed out").into())
}

async fn metrics() -> impl IntoResponse {
    ([(header::CONTENT_TYPE, prometheus::TEXT_FORMAT)], dolomedes_telemetry::prometheus_text())
}

async fn ready(State(app): State<Arc<App>>) -> (StatusCode, String) {
    readiness(app.backend.get().map(|backend| backend.health()))
}

/// As [`ready`], but only for a voter of every group, or with spread placement of any. A disruption budget must not count
/// a node that adds nothing to the quorum.
async fn ready_to_vote(State(app): State<Arc<App>>) -> (StatusCode, String) {
    let health = app.backend.get().map(|backend| backend.health());
    if let Some(health) = health.as_ref().filter(|health| health.ready) {
        let own = health.answered_by;
        let votes = |group: &v1::GroupHealth| {
            group.replicas.iter().any(|replica| replica.node == own && replica.votes)
        };
        let lacking = match app.backend.get().is_some_and(|backend| backend.is_spread()) {
            true => (!health.groups.iter().any(votes)).then(|| "any group".to_owned()),
            false => {
                health.groups.iter().find(|group| !votes(group)).map(|group| format!("group {}", group.group))
            }
        };
        if let Some(lacking) = lacking {
            return (
                StatusCode::SERVICE_UNAVAILABLE,
                format!("not a voter: node {own} has no vote in {lacking}\n"),
            );
        }
    }
    readiness(health)
}

fn readiness(health: Option<v1::HealthReply>) -> (StatusCode, String) {
    match health {
        Some(health) if health.ready => (StatusCode::OK, format!("{}\n", health.summary)),
        Some(health) => (StatusCode::SERVICE_UNAVAILABLE, format!("{}\n", health.summary)),
        None => (StatusCode::SERVICE_UNAVAILABLE, format!("{STARTING}\n")),
    }
}

async fn overview(
    State(app): State<Arc<App>>,
    Extension(caller): Extension<Caller>,
) -> Result<Json<Overview>, ApiError> {
    Ok(Json(app.backend()?.overview(&caller).await?))
}

async fn job(
    State(app): State<Arc<App>>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
) -> Result<Json<JobDetail>, ApiError> {
    Ok(Json(app.backend()?.job(&caller, &name).await?))
}

#[derive(Deserialize, PartialEq)]
#[serde(rename_all = "lowercase")]
enum Action {
    Pause,
    Resume,
    Redrive,
}

#[derive(Serialize)]
struct Acted {
    #[serde(skip_serializing_if = "Option::is_none")]
    redriven: Option<u64>,
}

async fn act(
    State(app): State<Arc<App>>,
    Extension(caller): Extension<Caller>,
    Path((name, action)): Path<(String, Action)>,
) -> Result<Json<Acted>, ApiError> {
    let backend = app.backend()?;
    if action == Action::Redrive {
        let redriven = backend.redrive(&caller, &name).await?;
        return Ok(Json(Acted { redriven: Some(redriven) }));
    }
    backend.set_paused(&caller, &name, action == Action::Pause).await?;
    Ok(Json(Acted { redriven: None }))
}

struct ApiError(Status);

impl From<Status> for ApiError {
    fn from(status: Status) -> Self {
        Self(status)
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let body = Json(json!({ "error": self.0.message() }));
        let code = match self.0.code() {
            Code::Unauthenticated => {
                return (StatusCode::UNAUTHORIZED, [(header::WWW_AUTHENTICATE, "Bearer")], body)
                    .into_response();
            }
            Code::PermissionDenied => StatusCode::FORBIDDEN,
            Code::NotFound => StatusCode::NOT_FOUND,
            Code::InvalidArgument | Code::FailedPrecondition => StatusCode::BAD_REQUEST,
            Code::Internal => StatusCode::INTERNAL_SERVER_ERROR,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        (code, body).into_response()
    }
}
