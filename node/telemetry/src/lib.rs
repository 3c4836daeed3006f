//! Metrics, traces and logs; see docs/operations.md.
//!
//! The state is global to the process and set up by [`start`]. Without it, as in a program that embeds the crawler, the
//! hooks record nothing. Each crate defines the metrics and spans of its own subject, in its `observe` module.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod logs;
pub mod metrics;
mod otlp;
mod settings;
pub mod traces;

use std::{
    sync::{OnceLock, mpsc},
    time::Duration,
};

use opentelemetry::{Key, KeyValue};
use opentelemetry_sdk::{Resource, logs::SdkLoggerProvider};

pub use self::{
    logs::{LogFormat, announce, logs_json},
    metrics::prometheus_text,
};

/// The default service name, and the instrumentation scope.
const NAME: &str = "dolomedes";
/// How long the last export may delay the end of the process.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// This process's number in its cluster.
static NODE: OnceLock<u64> = OnceLock::new();

/// Adds this process's number in its cluster to all later logs and spans.
pub fn set_node(number: u64) {
    let _ = NODE.set(number);
}

/// What the process runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// `dolomedes node`.
    Node,
    /// `dolomedes crawl`.
    Crawl,
    /// Any other command. It only logs.
    Client,
}

/// Flushes the exporters when dropped.
pub struct Telemetry {
    flushes: Vec<Box<dyn FnOnce() + Send>>,
}

/// Sets up logging, metrics and the exporters that the environment asks for. Call it once, outside any runtime. A bad
/// setting turns its exporter off with a warning, since `OTEL_*` variables are often meant for other programs too.
pub fn start(role: Role, format: LogFormat) -> Telemetry {
    let enabled = role != Role::Client && !settings::sdk_disabled(&settings::from_env);
    let exporters = if enabled { otlp::Exporters::from_env() } else { otlp::Exporters::default() };
    let (resource, instance) = resource();
    let mut flushes: Vec<Box<dyn FnOnce() + Send>> = Vec::new();

    let logger = exporters.logs.map(|exporter| {
        SdkLoggerProvider::builder().with_resource(resource.clone()).with_batch_exporter(exporter).build()
    });
    logs::install(role, format, instance, logger.as_ref());
    for problem in exporters.problems {
        tracing::warn!("{problem}");
    }
    if let Some(logger) = logger {
        flushes.push(Box::new(move || _ = logger.force_flush()));
    }
    if let Some(exporter) = exporters.traces {
        traces::install(exporter, &resource);
        flushes.push(Box::new(traces::flush));
    }
    if enabled {
        let pushes = exporters.metrics.is_some();
        match metrics::install(exporters.metrics, resource) {
            Ok(provider) if pushes => flushes.push(Box::new(move || _ = provider.force_flush())),
            Ok(_) => {}
            Err(error) => tracing::warn!(%error, "metrics are off"),
        }
    }
    Telemetry { flushes }
}

impl Drop for Telemetry {
    fn drop(&mut self) {
        // The SDK's own timeouts are longer, and would add up. The channel closes when the last thread ends.
        let (running, ended) = mpsc::channel::<()>();
        for flush in self.flushes.drain(..) {
            let running = running.clone();
            let _ = std::thread::Builder::new().name("otlp-flush".into()).spawn(move || {
                flush();
                drop(running);
            });
        }
        drop(running);
        if ended.recv_timeout(FLUSH_TIMEOUT) == Err(mpsc::RecvTimeoutError::Timeout) {
            tracing::warn!("the OTLP collector did not answer in time; the last telemetry is dropped");
        }
    }
}

/// The resource, in which the environment overrides the defaults, and its instance id.
fn resource() -> (Resource, String) {
    let detected = Resource::builder().build();
    let given = |key| detected.get(&Key::from_static_str(key)).map(|value| value.to_string());
    let service = given("service.name").filter(|name| !name.starts_with("unknown_service"));
    let instance = given("service.instance.id").unwrap_or_else(|| {
        let host = std::fs::read_to_string("/proc/sys/kernel/hostname").ok();
        format!("{}-{}", host.as_deref().map_or(NAME, str::trim), std::process::id())
    });
    let resource = Resource::builder()
        .with_service_name(service.unwrap_or_else(|| NAME.to_owned()))
        .with_attribute(KeyValue::new("service.instance.id", instance.clone()))
        .with_attribute(KeyValue::new("service.version", env!("CARGO_PKG_VERSION")))
        .build();
    (resource, instance)
}
