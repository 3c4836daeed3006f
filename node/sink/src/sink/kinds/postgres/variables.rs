//! libpq's `PG*` variables. The command that the user runs writes them into the address, so a node never reads its own.
//! That also lets the job policy check the real destination.

use std::path::Path;

use url::form_urlencoded;

use super::server::Parts;
use crate::sink::{pipeline::offset::Offset, settings::spec::Spec};

/// Each parameter with its variable. These say where the rows go.
const PLACE: [(&str, &str); 5] = [
    ("host", "PGHOST"),
    ("port", "PGPORT"),
    ("user", "PGUSER"),
    ("dbname", "PGDATABASE"),
    ("options", "PGOPTIONS"),
];
const MANNER: [(&str, &str); 6] = [
    ("sslmode", "PGSSLMODE"),
    ("connect_timeout", "PGCONNECT_TIMEOUT"),
    ("application_name", "PGAPPNAME"),
    ("channel_binding", "PGCHANNELBINDING"),
    ("gssencmode", "PGGSSENCMODE"),
    // This former name of `sslmode=require` comes after PGSSLMODE, which overrides it.
    ("sslmode", "PGREQUIRESSL"),
];
/// The variables that choose or verify the server, and that the sink has no parameter for.
const UNSUPPORTED: [&str; 9] = [
    "PGSERVICE",
    "PGHOSTADDR",
    "PGREQUIREAUTH",
    "PGREQUIREPEER",
    "PGSSLCRL",
    "PGSSLCRLDIR",
    "PGSSLMINPROTOCOLVERSION",
    "PGSSLNEGOTIATION",
    "PGLOADBALANCEHOSTS",
];
const FILES: [(&str, &str); 4] = [
    ("sslrootcert", "PGSSLROOTCERT"),
    ("sslcert", "PGSSLCERT"),
    ("sslkey", "PGSSLKEY"),
    ("passfile", "PGPASSFILE"),
];

fn value(variable: &str) -> Option<String> {
    let usual = || {
        let path = std::env::home_dir()?.join(".pgpass");
        (variable == "PGPASSFILE" && path.is_file()).then(|| path.display().to_string())
    };
    let value = std::env::var(variable).ok().filter(|value| !value.is_empty()).or_else(usual)?;
    if variable == "PGREQUIRESSL" {
        return value.starts_with('1').then(|| "require".to_owned());
    }
    Some(value)
}

/// Adds the parameters that the address leaves out.
fn complete(address: &str, parameters: &[(&str, &str)]) -> String {
    let base = address.split_once('?').map_or(address, |(base, _)| base);
    let mut completed = address.to_owned();
    // The parser reports a wrong address.
    let Ok(parts) = Parts::of(base) else { return completed };
    for (key, variable) in parameters {
        let written = match *key {
            "host" => &parts.hosts,
            "port" => &parts.ports,
            "user" => &parts.user,
            "dbname" => &parts.database,
            _ => "",
        };
        let query = completed.split_once('?').unwrap_or_default().1;
        if written.is_empty()
            && form_urlencoded::parse(query.as_bytes()).all(|(name, _)| name != *key)
            && let Some(value) = value(variable)
        {
            completed.push(if completed.contains('?') { '&' } else { '?' });
            completed += &form_urlencoded::Serializer::new(String::new()).append_pair(key, &value).finish();
        }
    }
    completed
}

/// Completes the PostgreSQL sinks from the environment. `offsets` is the directory of a standalone crawl's offsets; a job has
/// none, and does not get the files of this machine. Returns warnings.
pub fn apply_variables(sinks: &mut [String], offsets: Option<&Path>) -> anyhow::Result<Vec<String>> {
    let mut warnings = Vec::new();
    for sink in
        sinks.iter_mut().filter(|sink| super::KIND.names.iter().any(|scheme| sink.trim().starts_with(scheme)))
    {
        for (_, variable) in FILES {
            if offsets.is_none() && std::env::var_os(variable).is_some() {
                warnings
                    .push(format!("{variable} does not apply to this sink; write its settings into --sink"));
            }
        }
        for variable in UNSUPPORTED {
            if value(variable).is_some() {
                warnings
                    .push(format!("{variable} is ignored, because the PostgreSQL sink does not support it"));
            }
        }
        if value("PGTARGETSESSIONATTRS").is_some_and(|it| it == "read-only" || it.ends_with("standby")) {
            warnings.push(
                "PGTARGETSESSIONATTRS is ignored, because the sink needs a server that accepts writes"
                    .to_owned(),
            );
        }
        if !sink.contains("sslmode=")
            && let Some(mode @ ("disable" | "allow" | "prefer")) = value("PGSSLMODE").as_deref()
        {
            warnings.push(format!("under PGSSLMODE={mode}, the database's certificate is not checked; `?sslmode=` in --sink overrides it"));
        }
        *sink = complete(sink.trim(), &MANNER);
        if offsets.is_some() {
            *sink = complete(sink, &FILES);
        }

        let placed = complete(sink, &PLACE);
        let [written, named] = [&*sink, &placed]
            .map(|text| Spec::parse(text, &Default::default()).map_or_default(|spec| spec.name));
        if written != named
            && let Some(offsets) = offsets
            && Offset::load_all(offsets)?.iter().any(|offset| offset.state.name == written)
        {
            warnings.push(format!(
                "this crawl stays with {written}, although PGDATABASE or another PG variable names {named}"
            ));
        } else {
            *sink = placed;
        }
    }
    Ok(warnings)
}
