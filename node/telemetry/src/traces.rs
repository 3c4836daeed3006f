//! Spans and their export.
//!
//! A URL's trace id is its fingerprint, and the id of its root span and the sampling decision follow from that. Every node
//! can therefore continue the trace from the frontier message alone. The SDK's tracer cannot be given these ids, so spans
//! are built here and passed to its batch processor.

use std::{borrow::Cow, sync::OnceLock, time::SystemTime};

use opentelemetry::{
    Context, InstrumentationScope, KeyValue, SpanId, TraceFlags, TraceId, Value,
    trace::{Link, SpanContext, SpanKind, Status, TraceContextExt as _, TraceState},
};
use opentelemetry_otlp::SpanExporter;
use opentelemetry_sdk::{
    Resource,
    trace::{
        BatchConfigBuilder, BatchSpanProcessor, Config, OTEL_BSP_MAX_QUEUE_SIZE, SamplingDecision,
        ShouldSample, SpanData, SpanEvents, SpanLinks, SpanProcessor as _,
    },
};

/// The W3C header.
pub const TRACEPARENT: &str = "traceparent";
/// Spans waiting for export. The SDK's default is less than a single put of links can produce.
const QUEUE_SIZE: usize = 16_384;

struct Pipeline {
    sampler: Box<dyn ShouldSample>,
    processor: BatchSpanProcessor,
}

static PIPELINE: OnceLock<Pipeline> = OnceLock::new();

tokio::task_local! {
    /// The span of the attempt or API call that this task works on.
    pub static CURRENT: SpanContext;
}

pub(crate) fn install(exporter: SpanExporter, resource: &Resource) {
    let mut batches = BatchConfigBuilder::default();
    if super::settings::from_env(OTEL_BSP_MAX_QUEUE_SIZE).is_none() {
        batches = batches.with_max_queue_size(QUEUE_SIZE);
    }
    let mut processor = BatchSpanProcessor::builder(exporter).with_batch_config(batches.build()).build();
    processor.set_resource(resource);
    let _ = PIPELINE.set(Pipeline { sampler: Config::default().sampler, processor });
}

pub(crate) fn flush() {
    if let Some(pipeline) = PIPELINE.get() {
        // The processor logs its own failures.
        let _ = pipeline.processor.force_flush();
    }
}

/// The value of [`CURRENT`], if this task has one.
pub fn current() -> Option<SpanContext> {
    CURRENT.try_with(Clone::clone).ok()
}

fn is_sampled(parent: Option<&Context>, trace_id: TraceId) -> bool {
    PIPELINE.get().is_some_and(|pipeline| {
        let result = pipeline.sampler.should_sample(parent, trace_id, "", &SpanKind::Internal, &[], &[]);
        result.decision == SamplingDecision::RecordAndSample
    })
}

/// The context of the root span of the URL with this fingerprint.
pub fn root_of(fingerprint: u128) -> SpanContext {
    let (trace_id, span_id) = (TraceId::from(fingerprint), SpanId::from((fingerprint >> 64) as u64 | 1));
    let flags = TraceFlags::default().with_sampled(is_sampled(None, trace_id));
    SpanContext::new(trace_id, span_id, flags, false, TraceState::NONE)
}

/// The value of the [`TRACEPARENT`] header.
pub fn traceparent(context: &SpanContext) -> String {
    format!("00-{}-{}-{:02x}", context.trace_id(), context.span_id(), u8::from(context.is_sampled()))
}

/// A span, which ends when dropped. One that is not sampled allocates nothing.
pub struct Span {
    context: SpanContext,
    data: Option<Box<SpanData>>,
}

impl Span {
    /// The first span of a trace.
    pub fn root(name: &'static str, context: SpanContext, start_time: SystemTime) -> Self {
        let mut span = Self::new(name.into(), SpanKind::Producer, context, &SpanContext::NONE);
        if let Some(data) = &mut span.data {
            data.start_time = start_time;
        }
        span
    }

    /// Starts a span below `parent`.
    pub fn child(name: impl Into<Cow<'static, str>>, kind: SpanKind, parent: &SpanContext) -> Self {
        let sampled = if parent.is_remote() {
            is_sampled(Some(&Context::new().with_remote_span_context(parent.clone())), parent.trace_id())
        } else {
            parent.is_sampled()
        };
        let (id, flags) = (SpanId::from(fastrand::u64(1..)), TraceFlags::default().with_sampled(sampled));
        let context = SpanContext::new(parent.trace_id(), id, flags, false, parent.trace_state().clone());
        Self::new(name.into(), kind, context, parent)
    }

    fn new(name: Cow<'static, str>, span_kind: SpanKind, context: SpanContext, parent: &SpanContext) -> Self {
        let data = context.is_sampled().then(|| {
            let now = SystemTime::now();
            let node = super::NODE.get().map(|node| KeyValue::new("dolomedes.node", node.cast_signed()));
            Box::new(SpanData {
                span_context: context.clone(),
                parent_span_id: parent.span_id(),
                parent_span_is_remote: parent.is_remote(),
                span_kind,
                name,
                start_time: now,
                end_time: now,
                attributes: node.into_iter().collect(),
                dropped_attributes_count: 0,
                events: SpanEvents::default(),
                links: SpanLinks::default(),
                status: Status::Unset,
                instrumentation_scope: InstrumentationScope::builder(super::NAME).build(),
            })
        });
        Self { context, data }
    }

    /// The span's ids and sampling decision.
    pub fn context(&self) -> &SpanContext {
        &self.context
    }

    /// Sets an attribute. `value` is called only if the span is sampled.
    pub fn set<V: Into<Value>>(&mut self, key: &'static str, value: impl FnOnce() -> V) {
        if let Some(data) = &mut self.data {
            data.attributes.push(KeyValue::new(key, value()));
        }
    }

    /// Links the span to one of another trace.
    pub fn link(&mut self, to: SpanContext) {
        if let Some(data) = &mut self.data {
            data.links.links.push(Link::with_context(to));
        }
    }

    /// Marks the span as failed.
    pub fn fail(&mut self, cause: &str) {
        self.set("error.type", || cause.to_owned());
        if let Some(data) = &mut self.data {
            data.status = Status::error(cause.to_owned());
        }
    }
}

impl Drop for Span {
    fn drop(&mut self) {
        if let Some((mut data, pipeline)) = self.data.take().zip(PIPELINE.get()) {
            data.end_time = SystemTime::now().max(data.start_time);
            pipeline.processor.on_end(*data);
        }
    }
}
