//! Builds the chain from the `middleware` option. Errors name the step and key but never a value, which may be a secret.

use std::{
    path::Path,
    time::{Duration, SystemTime},
};

use anyhow::{Context as _, anyhow, bail, ensure};
use dolomedes_options::{Switch, document::read_text, file::check_key, host_pattern, proxy, redact, units};
use http::{HeaderMap, HeaderName, HeaderValue, header};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use url::Url;

use super::{
    Chain,
    cookie_file::CookieFile,
    delay::ExtraDelay,
    encoding::SetEncoding,
    headers::{RefererPolicy, SetHeaders, UserAgents},
    login::{self, Login},
    mirrors::Mirrors,
    pins::Pins,
    proxies::ProxyPool,
};

const MAX_STEPS: usize = 100;
const MAX_LIST: usize = 1_000;
const MAX_HEADERS: usize = 100;
const MAX_MIRRORS: usize = 8;
const MAX_COOKIE_FILE: u64 = 512 << 10;
const MAX_DURATION_MS: u64 = 86_400_000;

/// The keys of a step, each with the keys that tune it.
const KEYS: [(&str, &[&str]); 16] = [
    ("hosts", &[]),
    ("headers", &[]),
    ("basic-auth", &[]),
    ("bearer-token", &[]),
    ("user-agents", &[]),
    ("referer", &[]),
    ("encoding", &[]),
    ("cookies-file", &[]),
    ("cookies-text", &[]),
    ("cookies", &[]),
    ("pin-cookies", &[]),
    ("login", &[]),
    ("random-delay", &[]),
    ("adaptive-delay", &["adaptive-delay-max"]),
    ("proxies", &["proxy-failures", "proxy-cooldown"]),
    ("mirrors", &["mirror-slow", "mirror-fast", "mirror-check"]),
];

pub(crate) fn build(steps: &[Value]) -> anyhow::Result<Chain> {
    ensure!(
        steps.len() <= MAX_STEPS,
        "middleware has over {MAX_STEPS} steps; list several `hosts` in one step"
    );
    let mut chain = Chain::default();
    for (step, number) in steps.iter().zip(1..) {
        Step::parse(step)
            .and_then(|step| step.add_to(&mut chain))
            .with_context(|| format!("middleware step {number}"))?;
    }
    refuse_login_without_cookies(steps)?;
    Ok(chain)
}

fn refuse_login_without_cookies(steps: &[Value]) -> anyhow::Result<()> {
    let steps: Vec<Step> = steps.iter().flat_map(Step::parse).collect();
    let mut logins = Vec::new();
    for step in steps.iter().filter(|step| step.0.contains_key("login")) {
        logins.extend(step.hosts()?);
    }
    for step in &steps {
        let hosts = step.hosts()?;
        let has_login = logins.iter().any(|host| hosts.is_empty() || hosts.contains(host));
        ensure!(
            !(has_login && step.has_cookies_off()?),
            "a `login` cannot work with `cookies: off`; name the unwanted cookies with `pin-cookies`"
        );
    }
    Ok(())
}

/// Replaces `cookies-file` by the file's text, and the source of a password by the password, for a job that other machines run.
pub fn inline_files(steps: &mut [Value]) -> anyhow::Result<()> {
    for value in steps {
        // An invalid step is reported by `build`.
        let Ok(mut step) = Step::parse(value) else { continue };
        if let Some((text, _)) = step.cookie_file()? {
            step.0.remove("cookies-file");
            step.0.insert("cookies-text".into(), text.into());
        }
        step.0
            .get_mut("login")
            .map(login::inline_password)
            .transpose()
            .context("in the middleware's `login`")?;
        *value = step.0.into();
    }
    Ok(())
}

/// Refuses steps that would make a node read one of its own files.
pub fn refuse_files(steps: &[Value]) -> anyhow::Result<()> {
    ensure!(
        !steps.iter().flat_map(Step::parse).any(|step| step.0.contains_key("cookies-file")),
        "cookies-file names a file of the submitting machine; pass its text as `cookies-text`"
    );
    ensure!(
        !steps
            .iter()
            .flat_map(Step::parse)
            .any(|step| step.0.get("login").is_some_and(login::names_local_password)),
        "password-env and password-file refer to the submitting machine; pass the password as `password`"
    );
    Ok(())
}

/// Whether any step sends requests through a proxy pool.
pub(crate) fn has_proxies(steps: &[Value]) -> bool {
    steps.iter().flat_map(Step::parse).any(|step| step.0.contains_key("proxies"))
}

/// The URLs in all proxy pools, as written.
pub fn proxies(steps: &[Value]) -> anyhow::Result<Vec<String>> {
    let of_step = |step| Step::parse(step)?.list("proxies", "a URL", |text| Some(text.to_owned()));
    Ok(steps.iter().map(of_step).collect::<anyhow::Result<Vec<_>>>().context("in the middleware")?.concat())
}

/// Masks the credentials of a step.
pub fn redact(step: &mut Value) {
    let mut map = Step::parse(step).map_or_default(|step| step.0);
    for (key, value) in &mut map {
        match (key.as_str(), value) {
            ("basic-auth" | "bearer-token" | "cookies-text", value) => *value = redact::MASK.into(),
            ("headers", Value::Object(headers)) => {
                let secret = headers.iter_mut().filter(|(name, _)| redact::is_credential(name));
                secret.for_each(|(_, value)| *value = redact::MASK.into());
            }
            ("login", Value::Object(login)) => {
                login.get_mut("password").into_iter().for_each(|password| *password = redact::MASK.into());
                let fields = login.get_mut("fields").and_then(Value::as_object_mut).into_iter().flatten();
                fields.for_each(|(_, value)| *value = redact::MASK.into());
            }
            ("login", value) => *value = redact::MASK.into(),
            ("proxies", value) => {
                *value = items(value).iter().filter_map(Value::as_str).map(redact::url).collect()
            }
            _ => {}
        }
    }
    *step = map.into();
}

/// A list of one item needs no brackets.
fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}

fn scalar(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.trim().to_owned()),
        Value::Number(_) | Value::Bool(_) => Some(value.to_string()),
        _ => None,
    }
}

struct Step(Map<String, Value>);

impl Step {
    /// A step is a map, or on the command line the YAML text of one.
    fn parse(value: &Value) -> anyhow::Result<Self> {
        let map = match value {
            Value::String(text) => serde_saphyr::from_str(text).ok(),
            other => other.as_object().cloned(),
        };
        let map: Map<_, _> =
            map.context("expected keys with values, such as `{hosts: example.com, random-delay: 2s}`")?;
        let known = KEYS.iter().flat_map(|(key, tuning)| std::iter::once(key).chain(*tuning));
        let known: Vec<String> = known.map(|key| (*key).to_owned()).collect();
        for (key, value) in &map {
            // Without a space after the colon, YAML makes the value a part of the key.
            ensure!(!value.is_null(), "a key has no value; write `key: value`, and put lists in brackets");
            check_key(key, &known)?;
        }
        for (key, tuning) in KEYS.iter().filter(|(key, _)| !map.contains_key(*key)) {
            if let Some(orphan) = tuning.iter().find(|name| map.contains_key(**name)) {
                bail!("`{orphan}` needs `{key}` in the same step");
            }
        }
        ensure!(
            map.keys().any(|key| key != "hosts"),
            "it does nothing; `hosts` applies to the other keys of the same step"
        );
        Ok(Self(map))
    }

    fn text(&self, key: &str) -> anyhow::Result<Option<String>> {
        self.0
            .get(key)
            .map(|value| scalar(value).with_context(|| format!("`{key}` must be a quoted string")))
            .transpose()
    }

    fn typed<T: DeserializeOwned>(&self, key: &str) -> anyhow::Result<Option<T>> {
        let parse =
            |text: String| serde_json::from_str(&text).or_else(|_| serde_json::from_value(text.into()));
        self.text(key)?.map(parse).transpose().with_context(|| format!("`{key}`"))
    }

    fn duration(&self, key: &str, default_ms: u64) -> anyhow::Result<Duration> {
        let ms = self
            .text(key)?
            .map_or(Ok(default_ms), |text| units::millis(&text))
            .map_err(|error| anyhow!("`{key}`: {error}"))?;
        ensure!(ms <= MAX_DURATION_MS, "`{key}` must be at most 24h");
        Ok(Duration::from_millis(ms))
    }

    /// Empty only if the key is missing.
    fn list<T>(
        &self,
        key: &str,
        expected: &str,
        parse: impl Fn(&str) -> Option<T>,
    ) -> anyhow::Result<Vec<T>> {
        let Some(values) = self.0.get(key).map(items) else { return Ok(Vec::new()) };
        ensure!((1..=MAX_LIST).contains(&values.len()), "`{key}` must have 1 to {MAX_LIST} items");
        let item = |(value, number): (&Value, usize)| {
            scalar(value)
                .and_then(|text| parse(&text))
                .with_context(|| format!("item {number} of `{key}` must be {expected}"))
        };
        values.iter().zip(1..).map(item).collect()
    }

    fn add_to(&self, chain: &mut Chain) -> anyhow::Result<()> {
        let hosts = self.hosts()?;
        let headers = self.headers()?;
        ensure!(
            !hosts.is_empty() || !headers.values().any(HeaderValue::is_sensitive),
            "its credentials would go to every site; name their recipients with `hosts`"
        );
        for name in headers.keys().filter(|name| !redact::is_public_header(name.as_str())) {
            chain.private_headers.push(name.clone());
            chain.unbound_headers.extend(hosts.is_empty().then(|| name.clone()));
        }
        if headers.values().any(HeaderValue::is_sensitive)
            || self.0.keys().any(|key| key.starts_with("cookies-") || key == "login")
        {
            chain.has_credentials = true;
            chain.named_hosts.extend_from_slice(&hosts);
        }
        if !headers.is_empty() {
            chain.push_for(&hosts, SetHeaders(headers));
        }
        let agents =
            self.list("user-agents", "printable text", |text| HeaderValue::from_bytes(text.as_bytes()).ok())?;
        if !agents.is_empty() {
            chain.push_for(&hosts, UserAgents { agents, turn: 0.into() });
        }
        if let Some(policy) = self.typed::<RefererPolicy>("referer")? {
            chain.push_for(&hosts, policy);
        }
        let inline = self.text("cookies-text")?.map(|text| (text, SystemTime::UNIX_EPOCH));
        if let Some((text, written)) = self.cookie_file()?.or(inline) {
            chain.push_for(&hosts, CookieFile::parse(&text, written).context("in the cookies file")?);
        }
        if let Some(pins) = self.pins()? {
            chain.pins.push(format!("{pins:?} {}", hosts.join(" ")));
            chain.pin_steps.push((hosts.clone(), pins.clone()));
            chain.push_for(&hosts, pins);
        }
        if let Some(settings) = self.0.get("login") {
            ensure!(!hosts.is_empty(), "the login would be tried on every site; name its sites with `hosts`");
            let settings = login::Settings::parse(settings).context("in `login`")?;
            chain.named_hosts.extend(Url::parse(&settings.url).map(|url| url.origin().ascii_serialization()));
            chain.push_for(&hosts, Login::new(settings, hosts.clone()));
        }
        if let Some(name) = self.text("encoding")? {
            chain.push_for(&hosts, name.parse::<SetEncoding>()?);
            chain.encodings.push(format!("{name} {}", hosts.join(" ")));
        }
        if self.0.contains_key("random-delay") {
            chain.push_for(&hosts, ExtraDelay::Random { max: self.duration("random-delay", 0)? });
        }
        if let Some(factor) = self.text("adaptive-delay")? {
            let factor = factor.parse().ok().filter(|factor| (0.0..=1_000.0).contains(factor));
            let factor = factor.context("`adaptive-delay` must be a factor from 0 to 1000, such as 2")?;
            chain.push_for(
                &hosts,
                ExtraDelay::Adaptive { factor, max: self.duration("adaptive-delay-max", 30_000)? },
            );
        }
        if self.0.contains_key("proxies") {
            chain.push_for(&hosts, self.proxies()?);
        }
        if self.0.contains_key("mirrors") {
            ensure!(
                !hosts.is_empty() && !hosts.iter().any(|host| host.starts_with('*')),
                "`mirrors` needs `hosts` with the name of the mirrored site, without `*`"
            );
            chain.push_for(&hosts, self.mirrors()?);
        }
        Ok(())
    }

    fn headers(&self) -> anyhow::Result<HeaderMap> {
        const EXPECTED: &str = "`headers` must map header names to text, such as `{Accept-Language: de}`";
        let mut pairs = Vec::new();
        if let Some(map) = self.0.get("headers") {
            for (name, value) in map.as_object().context(EXPECTED)? {
                pairs.push(HeaderName::try_from(name).ok().zip(scalar(value)).context(EXPECTED)?);
            }
        }
        if let Some(login) = self.text("basic-auth")? {
            ensure!(login.contains(':'), "`basic-auth` must be USER:PASSWORD");
            pairs.push((
                header::AUTHORIZATION,
                format!("Basic {}", data_encoding::BASE64.encode(login.as_bytes())),
            ));
        }
        pairs.extend(
            self.text("bearer-token")?.map(|token| (header::AUTHORIZATION, format!("Bearer {token}"))),
        );
        let mut headers = HeaderMap::new();
        ensure!(pairs.len() <= MAX_HEADERS, "`headers` has over {MAX_HEADERS} items");
        for (name, value) in pairs {
            ensure!(
                name != header::PROXY_AUTHORIZATION,
                "put the proxy's user and password in its URL, not in `headers`"
            );
            let framing =
                matches!(name, header::CONTENT_LENGTH | header::TRANSFER_ENCODING | header::CONNECTION);
            ensure!(!framing, "the header {name} cannot be set; remove it");
            let mut value = HeaderValue::from_bytes(value.as_bytes())
                .ok()
                .with_context(|| format!("the value of {name} contains a control character"))?;
            value.set_sensitive(redact::is_credential(name.as_str()));
            ensure!(headers.insert(&name, value).is_none(), "it sets the header {name} twice; remove one");
        }
        Ok(headers)
    }

    fn pins(&self) -> anyhow::Result<Option<Pins>> {
        let names = self.list(
            "pin-cookies",
            "the name of a cookie; give its value with --header 'Cookie: NAME=VALUE'",
            |name| {
                let is_name = !name.is_empty() && !name.contains(['=', ';', ',', ' ', '*']);
                is_name.then(|| name.to_owned())
            },
        )?;
        if self.has_cookies_off()? {
            ensure!(names.is_empty(), "use only one of `cookies: off` and `pin-cookies`");
            return Ok(Some(Pins::All));
        }
        Ok((!names.is_empty()).then(|| Pins::Named(names.into())))
    }

    fn has_cookies_off(&self) -> anyhow::Result<bool> {
        let Some(value) = self.0.get("cookies") else { return Ok(false) };
        let switch = Switch::try_from(value.clone()).ok().filter(|switch| *switch == Switch::Off);
        ensure!(
            switch.is_some(),
            "`cookies` can only be `off`; to send some, use `cookies-file` or --header"
        );
        Ok(true)
    }

    fn hosts(&self) -> anyhow::Result<Vec<String>> {
        self.list("hosts", "a host, *.domain, host:port or origin", |text| host_pattern::normalize(text).ok())
    }

    /// The text of `cookies-file` and when it was written.
    fn cookie_file(&self) -> anyhow::Result<Option<(String, SystemTime)>> {
        let Some(path) = self.text("cookies-file")? else { return Ok(None) };
        ensure!(!self.0.contains_key("cookies-text"), "use only one of `cookies-file` and `cookies-text`");
        let read = || {
            let metadata = std::fs::metadata(&path)?;
            ensure!(
                metadata.len() <= MAX_COOKIE_FILE,
                "it is over 512 KiB; export only the crawled sites' cookies"
            );
            Ok(Some((read_text(Path::new(&path), MAX_COOKIE_FILE)?, metadata.modified()?)))
        };
        read().with_context(|| format!("cannot read the cookies file `{path}`"))
    }

    fn proxies(&self) -> anyhow::Result<ProxyPool> {
        let urls = self.list("proxies", proxy::FORMS, proxy::parse)?;
        let failures =
            self.typed("proxy-failures").ok().context("`proxy-failures` must be a whole number")?;
        Ok(ProxyPool::new(urls, failures.unwrap_or(3), self.duration("proxy-cooldown", 30_000)?))
    }

    fn mirrors(&self) -> anyhow::Result<Mirrors> {
        let bases = self.list("mirrors", "an http or https URL without a login or query", |text| {
            let url = Url::parse(&format!("{}/", text.trim_end_matches('/'))).ok()?;
            let plain = url.as_str() == url.origin().ascii_serialization() + url.path();
            (plain && matches!(url.scheme(), "http" | "https")).then_some(url)
        })?;
        ensure!(bases.len() <= MAX_MIRRORS, "`mirrors` must have 1 to {MAX_MIRRORS} items");
        Ok(Mirrors {
            bases,
            slow: self.duration("mirror-slow", 800)?,
            fast: self.duration("mirror-fast", 100)?,
            interval: self.duration("mirror-check", 30_000)?,
            state: Default::default(),
        })
    }
}
