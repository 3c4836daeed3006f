//! W3C trace context in calls of the gRPC API.

use axum::{extract::Request, middleware::Next, response::Response};
use dolomedes_telemetry::traces::{CURRENT, Span, TRACEPARENT, traceparent};
use http::{HeaderMap, HeaderValue};
use opentelemetry::{
    Context,
    propagation::{Extractor, TextMapPropagator as _},
    trace::{SpanContext, SpanKind, TraceContextExt as _},
};
use opentelemetry_sdk::propagation::TraceContextPropagator;

struct Headers<'a>(&'a HeaderMap);

impl Extractor for Headers<'_> {
    fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key)?.to_str().ok()
    }

    fn keys(&self) -> Vec<&str> {
        self.0.keys().map(http::HeaderName::as_str).collect()
    }
}

fn caller(headers: &HeaderMap) -> Option<SpanContext> {
    headers.get(TRACEPARENT)?;
    let context = TraceContextPropagator::new().extract_with_context(&Context::new(), &Headers(headers));
    Some(context.span().span_context().clone()).filter(SpanContext::is_valid)
}

/// Middleware that continues the caller's trace. A call without a valid `traceparent` starts none.
pub(crate) async fn trace_call(mut request: Request, next: Next) -> Response {
    let Some(caller) = caller(request.headers()) else { return next.run(request).await };
    let method = request.uri().path().trim_start_matches('/').to_owned();
    let mut span = Span::child(method, SpanKind::Server, &caller);
    span.set("rpc.system", || "grpc");
    // A span that is not exported would leave a gap in the caller's trace.
    let context = if span.context().is_sampled() { span.context().clone() } else { caller };
    // Headers go along when the call is forwarded to the leader.
    if let Ok(value) = HeaderValue::try_from(traceparent(&context)) {
        request.headers_mut().insert(TRACEPARENT, value);
    }
    let response = CURRENT.scope(context, next.run(request)).await;
    let code = response.headers().get("grpc-status").map(|code| tonic::Code::from_bytes(code.as_bytes()));
    if let Some(code) = code.filter(|code| *code != tonic::Code::Ok) {
        span.fail(&format!("{code:?}"));
    }
    response
}
