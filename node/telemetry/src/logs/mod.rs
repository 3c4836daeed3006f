//! Writes `tracing` events to standard error and to OTLP, filtered and rate-limited.

mod limit;
mod line;
mod target;

use std::{
    collections::{BTreeMap, HashMap},
    fmt::Display,
    hash::BuildHasher as _,
    io::{IsTerminal as _, Write as _, stderr},
    sync::OnceLock,
    time::{Instant, SystemTime},
};

use opentelemetry::logs::{LogRecord as _, Logger as _, LoggerProvider as _};
use opentelemetry_sdk::logs::{SdkLogger, SdkLoggerProvider};
use parking_lot::Mutex;
use tracing::{Event, Level, Subscriber, callsite::Identifier};
use tracing_subscriber::{
    EnvFilter, Layer,
    layer::{Context, SubscriberExt as _},
    util::SubscriberInitExt as _,
};

use self::{limit::Limit, line::Line};
use super::{Role, settings::from_env, traces};

/// The default filter: the events that concern an operator.
const EVENTS: &str = "error,opentelemetry=warn,dolomedes=info,dolomedes_raft::cluster::controller=warn,\
    dolomedes_raft::group::rpc=error,dolomedes_raft::group::rpc::send=warn,dolomedes::crawl::open=warn";
/// The default for commands that report on the terminal themselves.
const PROBLEMS: &str = "error,opentelemetry=warn,dolomedes::telemetry=warn,dolomedes::s3=warn,dolomedes::sink::check=warn,\
    dolomedes::sink::table=warn,dolomedes_fetch::shortage=warn,dolomedes_storage::rocks::recovery=warn,\
    dolomedes_browser=warn";

/// The instance id, if logs are JSON.
static JSON_INSTANCE: OnceLock<String> = OnceLock::new();

/// The value of `--log-format`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
#[expect(missing_docs, reason = "clap would add the comments to the help")]
pub enum LogFormat {
    Text,
    Json,
}

pub(super) fn install(role: Role, format: LogFormat, instance: String, otlp: Option<&SdkLoggerProvider>) {
    let chosen = from_env("DOLOMEDES_LOG");
    let invalid = chosen.as_ref().and_then(|chosen| EnvFilter::try_new(chosen).err());
    let filter = |default| {
        let directives = chosen.as_deref().filter(|_| invalid.is_none()).unwrap_or(default);
        let directives = target::translate_filter(directives);
        // A later directive for the same target wins.
        EnvFilter::new(format!("openraft=off,{directives}"))
    };
    if format == LogFormat::Json {
        let _ = JSON_INSTANCE.set(instance);
    }
    let colour = stderr().is_terminal() && from_env("NO_COLOR").is_none();
    let local = Writer::new(Output::Stderr { colour })
        .with_filter(filter(if role == Role::Node || logs_json() { EVENTS } else { PROBLEMS }));
    let remote = otlp
        .map(|provider| Writer::new(Output::Otlp(provider.logger(super::NAME))).with_filter(filter(EVENTS)));
    let writers: Vec<_> = std::iter::once(local).chain(remote).collect();
    // Fails only if an embedding program has installed a subscriber, which is then used.
    let _ = tracing_subscriber::registry().with(writers).try_init();
    if let Some(error) = invalid {
        tracing::warn!("DOLOMEDES_LOG is ignored: {error}; write it like `info` or `warn,dolomedes=debug`");
    }
}

/// Whether standard error is reserved for JSON lines.
pub fn logs_json() -> bool {
    JSON_INSTANCE.get().is_some()
}

/// Prints a message on standard error whatever the log filter: as it is, or as a JSON line.
pub fn announce(level: Level, message: impl Display) {
    let (time, message) = (SystemTime::now(), message.to_string());
    print(&match JSON_INSTANCE.get() {
        Some(instance) => {
            Line { time, level, target: super::NAME.into(), message, fields: BTreeMap::new() }.json(instance)
        }
        None => message + "\n",
    });
}

/// `eprintln!` for commands whose standard error may be a JSON log.
#[macro_export]
macro_rules! notice {
    ($($message:tt)+) => {
        $crate::announce(tracing::Level::INFO, format_args!($($message)+))
    };
}

fn print(line: &str) {
    // There is nowhere to report a closed standard error.
    let _ = stderr().write_all(line.as_bytes());
}

enum Output {
    Stderr { colour: bool },
    Otlp(SdkLogger),
}

struct Writer {
    output: Output,
    started: Instant,
    limits: Mutex<HashMap<Identifier, Limit>>,
}

impl Writer {
    fn new(output: Output) -> Self {
        Self { output, started: Instant::now(), limits: Mutex::default() }
    }

    /// See [`Limit::admit`]. Debug output is not limited.
    fn admit(&self, statement: Identifier, line: &Line) -> Option<u64> {
        if line.level > Level::INFO {
            return Some(0);
        }
        let mut limits = self.limits.lock();
        let hash = limits.hasher().hash_one((&line.message, &line.fields));
        limits.entry(statement).or_default().admit(hash, self.started.elapsed())
    }
}

impl<S: Subscriber> Layer<S> for Writer {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let (level, target) = (*event.metadata().level(), event.metadata().target());
        // Exporting the exporters' own logs would cause a feedback loop.
        let is_own = target.starts_with(super::NAME);
        if !is_own && matches!(self.output, Output::Otlp(_)) {
            return;
        }
        let mut line = Line {
            time: SystemTime::now(),
            level,
            target: target::public_name(target),
            message: String::new(),
            fields: BTreeMap::new(),
        };
        event.record(&mut line);
        if !is_own {
            // Records of the `log` crate have their origin in fields.
            let origin = line.fields.remove("log.target");
            line.fields.retain(|name, _| !name.starts_with("log."));
            let target = origin.as_ref().and_then(|origin| origin.as_str()).unwrap_or(target);
            line.message = format!("{target}: {}", line.message).trim_end().to_owned();
        }
        let Some(suppressed) = self.admit(event.metadata().callsite(), &line) else { return };
        line.fields.extend((suppressed > 0).then(|| ("suppressed", suppressed.into())));
        let span = traces::current();
        line.fields.extend(span.as_ref().map(|span| ("trace_id", span.trace_id().to_string().into())));
        let node = super::NODE.get().map(|node| ("local_node", Into::into(*node)));
        match (&self.output, JSON_INSTANCE.get()) {
            (Output::Stderr { colour }, None) => print(&line.text(*colour)),
            (Output::Stderr { .. }, Some(instance)) => {
                line.fields.extend(node);
                print(&line.json(instance));
            }
            (Output::Otlp(logger), _) => {
                line.fields.extend(node);
                let mut record = logger.create_log_record();
                line.fill(&mut record);
                if let Some(span) = span {
                    record.set_trace_context(span.trace_id(), span.span_id(), Some(span.trace_flags()));
                }
                logger.emit(record);
            }
        }
    }
}
