//! The hooks on the path of a URL: enqueue, attempt, request, parse, record and write.

use std::{
    sync::Arc,
    time::{Instant, SystemTime},
};

use bytes::Bytes;
use dolomedes_browser::{Error as BrowserError, Rendered};
use dolomedes_fetch::{FetchFailure, Fetched, Fetcher, Overflow, Request};
use dolomedes_raft::command::{NewMessage, PutStatus};
use dolomedes_sink::record::PageRecord;
use dolomedes_telemetry::traces::{self, Span};
use http::{HeaderValue, Method};
use opentelemetry::{
    KeyValue, StringValue,
    trace::{SpanContext, SpanKind},
};

use crate::model::task::{LeasedTask, Task};

/// A put of URLs in progress. Each URL that turns out to be new gets the root span of its trace.
pub struct Enqueue {
    started: SystemTime,
    /// Position, root context and payload of the sampled messages.
    sampled: Vec<(usize, SpanContext, Bytes)>,
}

impl Enqueue {
    /// Call it before the put is submitted.
    pub fn begin(messages: &[NewMessage]) -> Self {
        let sampled = messages.iter().enumerate().filter_map(|(position, message)| {
            let root = traces::root_of(message.fingerprint?);
            root.is_sampled().then(|| (position, root, message.payload.clone()))
        });
        Self { started: SystemTime::now(), sampled: sampled.collect() }
    }

    /// Call it with the put's reply.
    pub fn end(self, statuses: &[PutStatus]) {
        for (position, root, payload) in self.sampled {
            if statuses.get(position) != Some(&PutStatus::Accepted) {
                continue;
            }
            // A revisit of cluster version 2 has another fingerprint, and adds to the URL's existing trace.
            let payload = dolomedes_raft::command::rounds::Recurring::wrap(&payload).payload;
            let Some(task) = Task::decode(&payload).ok().filter(|task| task.encode() == payload) else {
                continue;
            };
            let mut span = Span::root("scheduler.enqueue", root, self.started);
            span.set("dolomedes.depth", || i64::from(task.depth));
            span.set("url.full", || task.url);
            if let Some(call) = traces::current() {
                span.link(call);
            }
        }
    }
}

/// One attempt at a URL: the span `http.request`.
pub(crate) struct Attempt(Span);

/// Begins an attempt at the URL of `work`.
pub(crate) fn attempt(job: &str, fingerprint: u128, work: &LeasedTask) -> Attempt {
    super::saw_url(&work.url);
    let mut span = Span::child("http.request", SpanKind::Consumer, &traces::root_of(fingerprint));
    span.set("url.full", || work.task.url.clone());
    span.set("dolomedes.job", || job.to_owned());
    span.set("dolomedes.attempt", || i64::from(work.failures) + 1);
    Attempt(span)
}

impl Attempt {
    /// Makes the spans and log lines of `future` part of the attempt.
    pub(crate) fn scope<F: Future>(&self, future: F) -> impl Future<Output = F::Output> + use<F> {
        traces::CURRENT.scope(self.0.context().clone(), future)
    }
}

/// The span `html.parse` of the current attempt.
pub(crate) fn parse_span() -> Option<Span> {
    Some(Span::child("html.parse", SpanKind::Internal, &traces::current()?))
}

/// The span `storage.write` of a URL, if it is sampled.
pub(crate) fn write_span(fingerprint: u128) -> Option<Span> {
    let root = traces::root_of(fingerprint);
    root.is_sampled().then(|| Span::child("storage.write", SpanKind::Internal, &root))
}

/// Counts and logs the final result of a URL.
pub(crate) fn recorded(record: &PageRecord) {
    if let Some(instruments) = super::instruments() {
        instruments.links.add(record.links.followed.into(), &[]);
    }
    let PageRecord { job, trace_id, url, status, outcome, error, .. } = record;
    tracing::debug!(job, trace_id, url, status, error = error.as_deref(), "{outcome}");
}

/// Counts, times and traces the requests of one job.
#[derive(Clone)]
pub(crate) struct Requests {
    /// `None` outside a job, where nothing is counted.
    job: Option<KeyValue>,
    send_traceparent: bool,
}

impl Requests {
    pub(crate) fn new(send_traceparent: bool) -> Self {
        Self { job: None, send_traceparent }
    }

    pub(crate) fn set_job(&mut self, job: &str) {
        self.job = Some(super::job_label(job));
    }

    /// Call it before a page is given to the browser.
    pub(crate) fn render(&self) -> Render<'_> {
        let span = traces::current().map(|attempt| Span::child("html.render", SpanKind::Internal, &attempt));
        Render { job: self.job.as_ref(), span, started: Instant::now() }
    }

    /// [`Fetcher::send`], observed.
    pub(crate) async fn fetch(
        &self,
        fetcher: &Fetcher,
        mut request: Request,
        body: Bytes,
        overflow: Option<Arc<dyn Overflow>>,
        sent: &(dyn Fn() + Send + Sync),
    ) -> Result<Fetched, FetchFailure> {
        let mut span =
            traces::current().map(|attempt| Span::child("http.download", SpanKind::Client, &attempt));
        if let Some(span) = &mut span {
            span.set("http.request.method", || request.method.to_string());
            span.set("server.address", || request.url.host_str().unwrap_or_default().to_owned());
            if self.send_traceparent
                && let Ok(value) = HeaderValue::try_from(traces::traceparent(span.context()))
            {
                request.headers.insert(traces::TRACEPARENT, value);
            }
        }
        let mut measurement = Measurement {
            job: self.job.as_ref(),
            kind: match span {
                Some(_) => "page",
                None if request.method == Method::HEAD => "probe",
                None => "robots",
            },
            started: Instant::now(),
            status: "cancelled".into(),
            protocol: "none",
        };
        let exchange = fetcher.send(request, body, overflow, sent).await;
        match &exchange {
            Ok(response) => {
                measurement.status = response.status.as_str().to_owned().into();
                measurement.protocol = response.protocol();
            }
            Err(failure) => measurement.status = failure.kind.as_str().into(),
        }
        if let Some(span) = &mut span {
            describe(span, &exchange);
        }
        exchange
    }
}

/// A page's time in the browser: the span `html.render`.
pub(crate) struct Render<'a> {
    job: Option<&'a KeyValue>,
    span: Option<Span>,
    started: Instant,
}

impl Render<'_> {
    pub(crate) fn end(mut self, result: &Result<Rendered, BrowserError>) {
        let outcome = match result {
            Ok(rendered) if rendered.is_partial => "partial",
            Ok(_) => "ok",
            Err(BrowserError::Crashed) => "crashed",
            Err(BrowserError::Frozen) => "frozen",
            Err(BrowserError::Start(_) | BrowserError::Command(_)) => "failed",
        };
        if let Some(span) = &mut self.span {
            span.set("dolomedes.render.result", || outcome);
            if result.is_err() {
                span.fail(outcome);
            }
        }
        if let Some((job, instruments)) = self.job.zip(super::instruments()) {
            let labels = [job.clone(), KeyValue::new("result", outcome)];
            instruments.render_duration.record(self.started.elapsed().as_secs_f64(), &labels);
        }
    }
}

fn describe(span: &mut Span, exchange: &Result<Fetched, FetchFailure>) {
    let timings = match exchange {
        Ok(response) => {
            span.set("http.response.status_code", || i64::from(response.status.as_u16()));
            span.set("http.response.body.size", || response.wire_bytes.cast_signed());
            span.set("dolomedes.protocol", || response.protocol());
            if response.status.as_u16() >= 400 {
                span.fail(response.status.as_str());
            }
            &response.timings
        }
        Err(failure) => {
            span.fail(failure.kind.as_str());
            &failure.timings
        }
    };
    for (key, phase) in [
        ("dolomedes.dns_seconds", timings.dns),
        ("dolomedes.connect_seconds", timings.connect),
        ("dolomedes.tls_seconds", timings.tls),
        ("dolomedes.first_byte_seconds", timings.first_byte),
    ] {
        if let Some(phase) = phase {
            span.set(key, || phase.as_secs_f64());
        }
    }
}

/// Counts a request when dropped, so that one that is cancelled counts too.
struct Measurement<'a> {
    job: Option<&'a KeyValue>,
    kind: &'static str,
    started: Instant,
    status: StringValue,
    protocol: &'static str,
}

impl Drop for Measurement<'_> {
    fn drop(&mut self) {
        let Some((job, instruments)) = self.job.zip(super::instruments()) else { return };
        let labels = [
            job.clone(),
            KeyValue::new("kind", self.kind),
            KeyValue::new("protocol", self.protocol),
            KeyValue::new("status", self.status.clone()),
        ];
        instruments.requests.add(1, &labels);
        instruments.request_duration.record(self.started.elapsed().as_secs_f64(), &labels[..2]);
    }
}
