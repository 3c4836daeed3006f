//! The meter provider, read by Prometheus and OTLP. Numbers that are not updated as things happen are polled by a [`sampler`].

pub mod process;
pub mod sampler;

use std::sync::OnceLock;

use opentelemetry::{global, metrics::Meter};
use opentelemetry_otlp::MetricExporter;
use opentelemetry_sdk::{
    Resource,
    metrics::{Instrument, InstrumentKind, SdkMeterProvider, Stream},
};
use prometheus::{Registry, TextEncoder};

/// Series of one counter or gauge. The SDK sums up further ones under `otel_metric_overflow`.
const MAX_SERIES: usize = 10_000;

static REGISTRY: OnceLock<Registry> = OnceLock::new();

/// The meter for new instruments; `None` if metrics are off.
pub fn meter() -> Option<Meter> {
    REGISTRY.get().map(|_| global::meter(super::NAME))
}

/// Installs the global meter provider.
pub(super) fn install(otlp: Option<MetricExporter>, resource: Resource) -> anyhow::Result<SdkMeterProvider> {
    let registry = Registry::new();
    let prometheus = opentelemetry_prometheus::exporter().with_registry(registry.clone());
    let mut provider = SdkMeterProvider::builder()
        .with_resource(resource)
        .with_reader(prometheus.scope_info_enabled(false).without_units().build()?)
        .with_view(|instrument: &Instrument| match instrument.kind() {
            InstrumentKind::Histogram => None,
            _ => Stream::builder().with_cardinality_limit(MAX_SERIES).build().ok(),
        });
    if let Some(otlp) = otlp {
        provider = provider.with_periodic_exporter(otlp);
    }
    let provider = provider.build();
    global::set_meter_provider(provider.clone());

    let _ = REGISTRY.set(registry);
    Ok(provider)
}

/// All metrics in the Prometheus text format 0.0.4. Does no I/O, so it also works while the disk hangs.
pub fn prometheus_text() -> String {
    let families = REGISTRY.get().map_or_default(Registry::gather);
    TextEncoder::new().encode_to_string(&families).unwrap_or_else(|error| {
        tracing::error!(%error, "cannot encode the metrics");
        String::new()
    })
}
