//! The address in `--sink postgres://…`, as libpq reads it. A core.

use std::{fmt, net::IpAddr, time::Duration};

use anyhow::{Context as _, bail, ensure};
use percent_encoding::percent_decode_str;

use crate::sink::{kinds::password::Password, settings::spec::Parameters};

pub(super) const PASSWORD: Password = Password { plain: "PGPASSWORD", file: "PGPASSWORD_FILE" };
const FORM: &str =
    "expected postgres://[USER[:PASSWORD]@]HOST[:PORT][/DATABASE], with special characters percent-encoded";
const DEFAULT_SOCKETS: &str = "/var/run/postgresql";
const MAX_HOSTS: usize = 16;
/// For all hosts together.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(8);
/// Parameters for what the sink does anyway. The server converts its UTF-8.
const SATISFIED: [&str; 2] = ["client_encoding", "fallback_application_name"];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Security {
    Plain,
    /// TLS without a check of the certificate, if the server admits us with it.
    Preferred,
    Verified,
}

/// How a server that has vanished is noticed. 0 leaves a value to the system, as in libpq.
#[derive(Clone, Copy)]
pub(super) struct Liveness {
    pub has_keepalives: bool,
    pub idle_seconds: u32,
    pub interval_seconds: u32,
    pub probes: u32,
    /// How long data may stay unacknowledged.
    pub timeout_ms: u32,
}

impl Liveness {
    fn parse(parameters: &mut Parameters) -> anyhow::Result<Self> {
        let mut number = |key, default| match parameters.take(key) {
            Some(text) => {
                text.trim().parse::<u32>().ok().with_context(|| format!("`{key}` must be a whole number"))
            }
            None => Ok(default),
        };
        Ok(Self {
            has_keepalives: number("keepalives", 1)? != 0,
            idle_seconds: number("keepalives_idle", 15)?,
            interval_seconds: number("keepalives_interval", 5)?,
            probes: number("keepalives_count", 3)?,
            timeout_ms: number("tcp_user_timeout", 30_000)?,
        })
    }
}

#[derive(Clone)]
pub(super) struct Server {
    /// Names, addresses or directories of sockets, each with its port. The first that can be written to is used.
    pub hosts: Vec<(String, u16)>,
    pub security: Security,
    pub user: String,
    pub password: Option<String>,
    pub database: String,
    /// Starts every table name.
    pub prefix: String,
    /// Whether the changes of the items get a table.
    pub keeps_history: bool,
    /// For each host.
    pub timeout: Duration,
    pub liveness: Liveness,
    pub options: Option<String>,
    pub application: String,
    pub password_file: Option<String>,
    pub root_file: Option<String>,
    pub certificate_file: Option<String>,
    pub key_file: Option<String>,
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Server").field("hosts", &self.hosts).finish_non_exhaustive()
    }
}

/// The parts of an address before its query, decoded. Those that it leaves out are empty.
pub(super) struct Parts {
    pub user: String,
    pub password: String,
    pub hosts: String,
    pub ports: String,
    pub database: String,
}

impl Parts {
    pub(super) fn of(text: &str) -> anyhow::Result<Self> {
        let decode = |part: &str| percent_decode_str(part).decode_utf8_lossy().into_owned();
        let (_, rest) = text.split_once("://").context(FORM)?;
        let (authority, database) = rest.split_once('/').unwrap_or((rest, ""));
        let database = database.trim_matches('/');
        ensure!(!database.contains(['/', '@']) && !text.contains('#'), FORM);
        let (login, places) = authority.rsplit_once('@').unwrap_or(("", authority));
        let (user, password) = login.split_once(':').unwrap_or((login, ""));
        let (hosts, ports): (Vec<_>, Vec<_>) = places
            .split(',')
            .map(|place| place.rsplit_once(':').filter(|_| !place.ends_with(']')).unwrap_or((place, "")))
            .unzip();
        Ok(Self {
            user: decode(user),
            password: decode(password),
            hosts: decode(&hosts.join(",")),
            ports: ports.join(","),
            database: decode(database),
        })
    }
}

fn hosts(names: &str, ports: &str) -> anyhow::Result<Vec<(String, u16)>> {
    let count = names.split(',').count();
    ensure!(
        count <= MAX_HOSTS && [1, count].contains(&ports.split(',').count()),
        "give up to {MAX_HOSTS} hosts, with one port or one for each"
    );
    let mut all = Vec::new();
    for (name, port) in names.split(',').zip(ports.split(',').cycle()) {
        let name = match name {
            "" => DEFAULT_SOCKETS.to_owned(),
            path if path.starts_with('/') => path.to_owned(),
            name => name.trim_matches(['[', ']']).to_ascii_lowercase(),
        };
        ensure!(
            !name.contains(|c: char| c.is_control() || c == '@')
                && (!name.contains(':') || name.parse::<IpAddr>().is_ok() || name.starts_with('/')),
            FORM
        );
        all.push((name, if port.is_empty() { 5432 } else { port.parse().ok().context(FORM)? }));
    }
    Ok(all)
}

impl Server {
    pub(super) fn parse(text: &str, parameters: &mut Parameters) -> anyhow::Result<Self> {
        let parts = Parts::of(text)?;
        let mut take =
            |key, written: String| Some(parameters.take(key).unwrap_or(written)).filter(|it| !it.is_empty());
        let hosts = hosts(
            &take("host", parts.hosts).unwrap_or_default(),
            &take("port", parts.ports).unwrap_or_default(),
        )?;
        let user = take("user", parts.user).unwrap_or_else(|| "postgres".to_owned());
        let password = take("password", parts.password);
        let database = take("dbname", parts.database).unwrap_or_else(|| user.clone());
        let seconds = parameters
            .take("connect_timeout")
            .map(|it| it.parse::<u32>())
            .transpose()
            .ok()
            .context("`connect_timeout` must be a number of seconds")?;

        for key in SATISFIED {
            parameters.take(key);
        }
        for (key, values) in [
            ("target_session_attrs", "any, read-write, primary"),
            ("gssencmode", "disable, prefer"),
            ("channel_binding", "disable, prefer"),
        ] {
            ensure!(
                parameters.take(key).is_none_or(|value| values.split(", ").any(|it| it == value)),
                "`{key}` must be one of {values}"
            );
        }
        let mut server = Self {
            timeout: seconds
                .filter(|it| *it > 0)
                .map_or(CONNECT_TIMEOUT / hosts.len() as u32, |it| Duration::from_secs(it.into())),
            liveness: Liveness::parse(parameters)?,
            hosts,
            security: Security::Verified,
            user,
            password,
            database,
            prefix: parameters.take("prefix").unwrap_or_default(),
            keeps_history: parameters
                .take("history")
                .map_or(Ok(false), |it| it.parse())
                .ok()
                .context("`history` must be true or false")?,
            options: parameters.take("options"),
            application: parameters.take("application_name").unwrap_or_else(|| "dolomedes".to_owned()),
            password_file: parameters.take("passfile"),
            root_file: parameters.take("sslrootcert").filter(|it| it != "system"),
            certificate_file: parameters.take("sslcert"),
            key_file: parameters.take("sslkey"),
        };
        server.security = match parameters.take("sslmode").as_deref() {
            None if server.is_local() => Security::Plain,
            Some("disable") => Security::Plain,
            Some("allow" | "prefer") => Security::Preferred,
            None | Some("require" | "verify-ca" | "verify-full") => Security::Verified,
            Some(_) => bail!(
                "`sslmode` or PGSSLMODE must be disable, allow, prefer, require, verify-ca or verify-full"
            ),
        };
        Ok(server)
    }

    /// Whether every host is this machine.
    pub(super) fn is_local(&self) -> bool {
        self.hosts.iter().all(|(host, _)| {
            host == "localhost"
                || host.starts_with('/')
                || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
        })
    }

    /// Whether it reads files of this machine, or connects through a socket, which tells the server who runs it.
    pub(super) fn uses_files(&self) -> bool {
        [&self.password_file, &self.root_file, &self.certificate_file, &self.key_file]
            .iter()
            .any(|it| it.is_some())
            || self.hosts.iter().any(|(host, _)| host.starts_with('/'))
    }

    /// The hosts with their ports.
    pub(super) fn authority(&self) -> String {
        let shown = |(host, port): &(String, u16)| match host.parse() {
            Ok(ip) => std::net::SocketAddr::new(ip, *port).to_string(),
            Err(_) => format!("{}:{port}", host.replace('/', "%2F")),
        };
        Vec::from_iter(self.hosts.iter().map(shown)).join(",")
    }

    /// Names the schema, if `options` choose one.
    pub(super) fn schema_note(&self) -> String {
        let path = self
            .options
            .as_deref()
            .and_then(|options| options.split_once("search_path=")?.1.split(' ').next());
        path.map_or_default(|path| format!(" (schema {})", path.escape_debug()))
    }

    pub(super) fn tables(&self) -> String {
        match self.prefix.as_str() {
            "" => self.database.clone(),
            prefix => format!("{}?prefix={prefix}", self.database),
        }
    }
}
