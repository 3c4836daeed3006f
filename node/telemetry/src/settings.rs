//! Which signals the `OTEL_*` variables ask to export, and how. A core. The SDK reads the remaining variables itself.

use std::time::Duration;

use anyhow::{bail, ensure};
use opentelemetry_otlp::OTEL_EXPORTER_OTLP_TIMEOUT_DEFAULT as DEFAULT_TIMEOUT;
use url::Url;

/// Looks up a variable.
type Env<'a> = &'a dyn Fn(&str) -> Option<String>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Transport {
    Http,
    Https,
    Grpc,
    GrpcTls,
}

/// A variable of this process. An empty one counts as unset.
pub(super) fn from_env(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.trim().is_empty())
}

pub(super) fn sdk_disabled(env: Env<'_>) -> bool {
    env("OTEL_SDK_DISABLED").is_some_and(|value| is_true(&value))
}

fn is_true(value: &str) -> bool {
    value.eq_ignore_ascii_case("true")
}

/// The name and value of a signal's own variable, or else of the common one.
fn setting(env: Env<'_>, signal: &str, suffix: &str) -> Option<(String, String)> {
    [format!("OTEL_EXPORTER_OTLP_{signal}_{suffix}"), format!("OTEL_EXPORTER_OTLP_{suffix}")]
        .into_iter()
        .find_map(|name| env(&name).map(|value| (name, value.to_ascii_lowercase())))
}

/// By the specification, 0 means no limit. The exporters would give up at once.
pub(super) fn timeout(env: Env<'_>, signal: &str) -> Duration {
    const UNLIMITED: Duration = Duration::from_hours(24);
    match setting(env, signal, "TIMEOUT").and_then(|(_, value)| value.parse().ok()) {
        Some(0) => UNLIMITED,
        Some(millis) => Duration::from_millis(millis),
        None => DEFAULT_TIMEOUT,
    }
}

/// How to export `signal` (`TRACES`, `METRICS` or `LOGS`), if at all.
pub(super) fn transport(env: Env<'_>, signal: &str) -> anyhow::Result<Option<Transport>> {
    let setting = |suffix| setting(env, signal, suffix);
    let endpoint = setting("ENDPOINT");
    match env(&format!("OTEL_{signal}_EXPORTER")).map(|value| value.to_ascii_lowercase()).as_deref() {
        None if endpoint.is_some() => {}
        Some(list) if list.split(',').any(|name| name.trim() == "otlp") => {}
        None | Some("none" | "prometheus") => return Ok(None),
        Some(other) => bail!("OTEL_{signal}_EXPORTER is `{other}`; use `otlp` or `none`"),
    }
    let grpc = match setting("PROTOCOL") {
        Some((_, value)) if value == "grpc" => true,
        Some((name, value)) if value != "http/protobuf" => {
            bail!("{name} is `{value}`; use `grpc` or `http/protobuf`")
        }
        _ => false,
    };
    if signal == "TRACES" {
        check_ratio(env)?;
    }
    let mut tls = false;
    if let Some((name, mut value)) = endpoint {
        if grpc && !value.contains("://") {
            let insecure = setting("INSECURE").is_some_and(|(_, value)| is_true(&value));
            value.insert_str(0, if insecure { "http://" } else { "https://" });
        }
        let Some(url) = Url::parse(&value).ok().filter(|url| matches!(url.scheme(), "http" | "https")) else {
            bail!("{name} is not an http:// or https:// URL; write it like http://collector:4318");
        };
        // The exporters quote their endpoint in errors.
        ensure!(
            !dolomedes_options::redact::has_credentials(&url),
            "{name} contains credentials; move them to OTEL_EXPORTER_OTLP_HEADERS"
        );
        tls = url.scheme() == "https";
    }
    Ok(Some(match (grpc, tls) {
        (false, false) => Transport::Http,
        (false, true) => Transport::Https,
        (true, false) => Transport::Grpc,
        (true, true) => Transport::GrpcTls,
    }))
}

/// With an invalid ratio, the SDK would sample everything.
fn check_ratio(env: Env<'_>) -> anyhow::Result<()> {
    let by_ratio = env("OTEL_TRACES_SAMPLER").is_some_and(|name| name.ends_with("traceidratio"));
    if let Some(ratio) = env("OTEL_TRACES_SAMPLER_ARG").filter(|_| by_ratio) {
        ensure!(
            ratio.parse().is_ok_and(|ratio: f64| (0.0..=1.0).contains(&ratio)),
            "OTEL_TRACES_SAMPLER_ARG is `{ratio}`; use a number from 0 to 1, such as 0.01"
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn traces(variables: &str) -> anyhow::Result<Option<Transport>> {
        let env = |name: &str| {
            let name = name.trim_start_matches("OTEL_").trim_start_matches("EXPORTER_OTLP_");
            variables.split(' ').find_map(|pair| Some(pair.strip_prefix(name)?.strip_prefix('=')?.to_owned()))
        };
        transport(&env, "TRACES")
    }

    #[test]
    fn only_an_endpoint_or_an_exporter_turns_export_on() {
        for (variables, expected) in [
            ("", None),
            ("PROTOCOL=grpc TRACES_SAMPLER=always_on", None),
            ("LOGS_ENDPOINT=http://c.test", None),
            ("ENDPOINT=http://c.test TRACES_EXPORTER=none", None),
            ("TRACES_EXPORTER=console,OTLP", Some(Transport::Http)),
            ("ENDPOINT=https://c.test", Some(Transport::Https)),
            ("ENDPOINT=http://c.test PROTOCOL=http/json TRACES_PROTOCOL=grpc", Some(Transport::Grpc)),
            ("ENDPOINT=c.test:4317 PROTOCOL=grpc", Some(Transport::GrpcTls)),
            ("ENDPOINT=c.test:4317 PROTOCOL=grpc INSECURE=true", Some(Transport::Grpc)),
        ] {
            assert_eq!(traces(variables).unwrap(), expected, "{variables}");
        }
    }

    #[test]
    fn a_timeout_of_zero_is_no_limit() {
        for (value, seconds) in [("3000", 3), ("soon", 10), ("0", 86_400)] {
            assert_eq!(timeout(&|_| Some(value.to_owned()), "TRACES").as_secs(), seconds);
        }
    }

    #[test]
    fn errors_name_the_remedy_and_no_secret() {
        for (variables, remedy) in [
            ("TRACES_EXPORTER=zipkin", "`otlp` or `none`"),
            ("ENDPOINT=c.test:4318", "http://collector:4318"),
            ("ENDPOINT=http://me:secret@c.test", "OTEL_EXPORTER_OTLP_HEADERS"),
            ("ENDPOINT=http://c.test PROTOCOL=http/json", "http/protobuf"),
            ("ENDPOINT=http://c.test TRACES_SAMPLER=traceidratio TRACES_SAMPLER_ARG=1%", "0.01"),
            ("ENDPOINT=http://c.test TRACES_SAMPLER=traceidratio TRACES_SAMPLER_ARG=10", "0.01"),
        ] {
            let error = traces(variables).unwrap_err().to_string();
            assert!(error.contains(remedy) && !error.contains("secret"), "{variables}: {error}");
        }
    }
}
