//! Middleware that supplies the cookies of a Netscape cookies.txt, as curl, wget and browser extensions write it.

use std::{collections::HashMap, fmt::Write as _, time::SystemTime};

use anyhow::{Context as _, bail, ensure};
use dolomedes_fetch::cookies::{MAX_COOKIE_BYTES, SavedCookie};
use url::Host;

use super::{BoxFuture, Call, Middleware, Next, Reply};

/// Cookies in the jar's export format, by domain.
pub(super) struct CookieFile(HashMap<String, String>);

impl CookieFile {
    /// A cookie that a site has set since `written` takes precedence over the file's.
    pub(super) fn parse(text: &str, written: SystemTime) -> anyhow::Result<Self> {
        ensure!(
            !text.trim_start().starts_with(['[', '{']),
            "this is JSON; export the cookies in Netscape format"
        );
        let mut domains = HashMap::<String, String>::new();
        for (line, number) in text.lines().zip(1..) {
            let line = line.trim_start();
            let line = line.trim_prefix("#HttpOnly_");
            if line.is_empty() || line.starts_with('#') || line == "\u{1a}" {
                continue;
            }
            let cookie = parse_line(line, written).with_context(|| format!("line {number}"))?;
            writeln!(domains.entry(cookie.domain.clone()).or_default(), "{cookie}")?;
        }
        ensure!(!domains.is_empty(), "it has no cookies; log in and export them again");
        Ok(Self(domains))
    }
}

fn parse_line(line: &str, changed: SystemTime) -> anyhow::Result<SavedCookie> {
    // Editors and terminals turn tabs into spaces.
    let fields: Vec<&str> = if line.trim_end().contains('\t') {
        line.split('\t').map(str::trim).collect()
    } else {
        line.split_whitespace().collect()
    };
    let [domain, subdomains, path, secure, expires, name, value @ ..] = &fields[..] else {
        bail!(
            "expected seven fields separated by tabs: domain, subdomains, path, secure, expiry, name, value"
        );
    };
    let flag = |text: &str| {
        text.to_ascii_lowercase().parse::<bool>().ok().context("fields 2 and 4 must be TRUE or FALSE")
    };
    // wget appends the port, which cookies ignore.
    let domain = domain
        .rsplit_once(':')
        .filter(|(_, port)| port.parse::<u16>().is_ok())
        .map_or(*domain, |(host, _)| host);
    let domain = Host::parse(domain.trim_start_matches('.')).ok().context("field 1 must be a host name")?;
    let expires = match expires.rsplit_once('.').map_or(*expires, |(whole, _)| whole) {
        "" | "0" | "-1" => None,
        seconds => {
            Some(seconds.parse().ok().context("field 5 must be a Unix time, or 0 for a session cookie")?)
        }
    };
    let value = value.join(" ").trim_end().to_owned();
    ensure!(path.starts_with('/'), "field 3 must be a path that starts with `/`");
    ensure!(
        name.len() + value.len() <= MAX_COOKIE_BYTES,
        "the cookie is over {MAX_COOKIE_BYTES} bytes; remove the line"
    );
    ensure!(
        !name.chars().chain(value.chars()).any(|c| c.is_control() || c == ';'),
        "the cookie contains a semicolon or a control character; remove the line"
    );
    Ok(SavedCookie {
        domain: domain.to_string(),
        subdomains: flag(subdomains)?,
        path: (*path).to_owned(),
        secure: flag(secure)?,
        expires,
        name: (*name).to_owned(),
        value,
        changed,
    })
}

impl Middleware for CookieFile {
    fn handle<'a>(&'a self, mut call: Call<'a>, next: Next<'a>) -> BoxFuture<'a, Reply> {
        let domains =
            std::iter::successors(call.request.url.host_str(), |name| Some(name.split_once('.')?.1));
        call.cookies.extend(domains.filter_map(|domain| self.0.get(domain)).flat_map(|lines| lines.bytes()));
        next.run(call)
    }
}
