//! The address and credentials in `--sink clickhouse://…`.

use std::fmt;

use anyhow::{Context as _, bail, ensure};
use percent_encoding::percent_decode_str;
use url::Url;

use crate::sink::settings::spec::Parameters;

#[derive(Clone)]
pub(super) struct Server {
    pub host: String,
    pub port: u16,
    pub tls: bool,
    pub user: String,
    pub password: Option<String>,
    pub database: String,
    /// Starts every table name.
    pub prefix: String,
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Server").field("host", &self.host).finish_non_exhaustive()
    }
}

impl Server {
    pub(super) fn parse(text: &str, parameters: &mut Parameters) -> anyhow::Result<Self> {
        const FORM: &str = "expected clickhouse://[USER[:PASSWORD]@]HOST[:PORT][/DATABASE], with special characters percent-encoded";
        let url = Url::parse(text).ok().filter(|url| url.fragment().is_none()).context(FORM)?;
        let decode = |part: &str| percent_decode_str(part).decode_utf8_lossy().into_owned();
        let or_default = |part: &str| if part.is_empty() { "default".to_owned() } else { decode(part) };
        let database = url.path().trim_matches('/');
        ensure!(!database.contains(['/', '@']), FORM);
        let tls = match parameters.take("secure").as_deref() {
            None | Some("false" | "0") => url.scheme() == "clickhouses",
            Some("" | "true" | "1") => true,
            Some(_) => bail!("`secure` must be true or false"),
        };
        Ok(Self {
            host: url.host_str().filter(|host| !host.is_empty()).context(FORM)?.to_owned(),
            port: url.port().unwrap_or(if tls { 9440 } else { 9000 }),
            tls,
            user: or_default(url.username()),
            password: url.password().map(decode),
            database: or_default(database),
            prefix: parameters.take("prefix").unwrap_or_default(),
        })
    }

    pub(super) fn tables(&self) -> String {
        match self.prefix.as_str() {
            "" => self.database.clone(),
            prefix => format!("{}?prefix={prefix}", self.database),
        }
    }
}
