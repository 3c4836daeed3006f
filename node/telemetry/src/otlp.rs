//! Builds the OTLP exporters. The SDK drives each from its own thread, behind a bounded queue that drops when full.

use std::{io, sync::LazyLock, time::Duration};

use anyhow::anyhow;
use opentelemetry_otlp::{
    LogExporter, MetricExporter, Protocol, SpanExporter, WithExportConfig as _, WithHttpConfig as _,
    WithTonicConfig as _,
};
use tokio::runtime::{Builder, EnterGuard, Runtime};
use tonic::transport::ClientTlsConfig;

use super::settings::{self, Transport};

#[derive(Default)]
pub(super) struct Exporters {
    pub traces: Option<SpanExporter>,
    pub metrics: Option<MetricExporter>,
    pub logs: Option<LogExporter>,
    /// Why an exporter that was asked for is missing.
    pub problems: Vec<String>,
}

/// The constructor of an exporter. A macro, because the three builders share no trait.
macro_rules! constructor {
    ($exporter:ty) => {
        |transport, timeout| {
            let builder = <$exporter>::builder();
            if let Transport::Http | Transport::Https = transport {
                let mut builder = builder.with_http().with_protocol(Protocol::HttpBinary).with_timeout(timeout);
                if transport == Transport::Http {
                    // The default client loads the system's roots, which takes time and fails if there are none.
                    let client = reqwest::blocking::Client::builder().tls_certs_only([]).timeout(timeout);
                    builder = builder.with_http_client(client.build()?);
                }
                return Ok(builder.build()?);
            }
            let _runtime = enter_grpc_runtime()?;
            let mut builder = builder.with_tonic().with_timeout(timeout);
            if transport == Transport::GrpcTls {
                // The exporter's default trusts no root at all.
                builder = builder.with_tls_config(ClientTlsConfig::new().with_native_roots());
            }
            Ok(builder.build()?)
        }
    };
}

impl Exporters {
    pub(super) fn from_env() -> Self {
        let mut problems = Vec::new();
        Self {
            traces: build("TRACES", constructor!(SpanExporter), &mut problems),
            metrics: build("METRICS", constructor!(MetricExporter), &mut problems),
            logs: build("LOGS", constructor!(LogExporter), &mut problems),
            problems,
        }
    }
}

fn build<E>(
    signal: &str,
    construct: fn(Transport, Duration) -> anyhow::Result<E>,
    problems: &mut Vec<String>,
) -> Option<E> {
    let transport = settings::transport(&settings::from_env, signal).transpose()?;
    // reqwest panics without a default provider. This fails only if there is one already.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    transport
        .and_then(|transport| construct(transport, settings::timeout(&settings::from_env, signal)))
        .inspect_err(|error| problems.push(format!("{} are not exported: {error}", signal.to_lowercase())))
        .ok()
}

/// gRPC connections have their own runtime, which outlives that of the command for the last flush.
fn enter_grpc_runtime() -> anyhow::Result<EnterGuard<'static>> {
    static RUNTIME: LazyLock<io::Result<Runtime>> = LazyLock::new(|| {
        Builder::new_multi_thread().worker_threads(1).thread_name("otlp").enable_all().build()
    });
    RUNTIME.as_ref().map(Runtime::enter).map_err(|error| anyhow!("cannot start a thread: {error}"))
}
