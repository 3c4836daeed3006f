//! One log line as text, as JSON and as an OTLP record. A core.

use std::{
    borrow::Cow,
    collections::BTreeMap,
    fmt::{self, Write as _},
    time::SystemTime,
};

use opentelemetry::logs::{AnyValue, LogRecord, Severity};
use serde_json::{Value, json};
use tracing::{
    Level,
    field::{Field, Visit},
};

pub(super) struct Line {
    pub time: SystemTime,
    pub level: Level,
    pub target: Cow<'static, str>,
    pub message: String,
    pub fields: BTreeMap<&'static str, Value>,
}

impl Line {
    pub(super) fn text(&self, colour: bool) -> String {
        let code = match self.level {
            Level::ERROR => 31,
            Level::WARN => 33,
            Level::INFO => 32,
            _ => 2,
        };
        let level = format!("{:5}", self.level);
        let level = if colour { format!("\x1b[{code}m{level}\x1b[0m") } else { level };
        let mut body = self.message.clone();
        for (name, value) in &self.fields {
            let _ = write!(body, " {name}={value}");
        }
        // Parts come from servers, and must neither forge a line nor reach the terminal as commands.
        format!("{} {level} {}\n", self.timestamp(), body.replace(char::is_control, " "))
    }

    pub(super) fn json(&self, instance: &str) -> String {
        let mut line = json!(self.fields);
        line["timestamp"] = self.timestamp().into();
        line["level"] = self.level.as_str().to_ascii_lowercase().into();
        line["target"] = self.target.as_ref().into();
        line["message"] = self.message.as_str().into();
        line["instance"] = instance.into();
        format!("{line}\n")
    }

    pub(super) fn fill(self, record: &mut impl LogRecord) {
        record.set_timestamp(self.time);
        record.set_target(self.target);
        record.set_severity_text(self.level.as_str());
        record.set_severity_number(match self.level {
            Level::ERROR => Severity::Error,
            Level::WARN => Severity::Warn,
            Level::INFO => Severity::Info,
            Level::DEBUG => Severity::Debug,
            Level::TRACE => Severity::Trace,
        });
        record.set_body(self.message.into());
        for (name, value) in self.fields {
            let value: AnyValue = match value {
                Value::String(text) => text.into(),
                Value::Bool(flag) => flag.into(),
                other => other.as_i64().map_or_else(|| other.to_string().into(), AnyValue::Int),
            };
            record.add_attribute(name, value);
        }
    }

    fn timestamp(&self) -> String {
        let since_epoch = self.time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        dolomedes_options::clock::rfc3339_ms(u64::try_from(since_epoch.as_millis()).unwrap_or(0))
    }
}

impl Visit for Line {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.record_str(field, &format!("{value:?}"));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        if field.name() == "message" {
            self.message.push_str(value);
        } else {
            self.fields.insert(field.name(), value.into());
        }
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.fields.insert(field.name(), value.into());
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.fields.insert(field.name(), value.into());
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.fields.insert(field.name(), value.into());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_cannot_break_a_line() {
        let line = Line {
            time: SystemTime::UNIX_EPOCH,
            level: Level::WARN,
            target: "test".into(),
            message: "a\nb\x1b[2J".into(),
            fields: [("job", "x\ny".into())].into(),
        };
        assert_eq!(line.text(false), "1970-01-01T00:00:00.000Z WARN  a b [2J job=\"x\\ny\"\n");
        assert!(line.text(true).contains("\x1b[33mWARN"));
        assert_eq!(line.json("here").lines().count(), 1);
    }
}
