//! The keys of a `login`, and what they say about a page. Errors never show a value, which may be a secret.

use std::path::Path;

use anyhow::{Context as _, anyhow, bail, ensure};
use dolomedes_document::url::{AsWritten as _, pattern};
use dolomedes_options::{document::read_text, file::check_key};
use dolomedes_rules::{CssSelector, Form, Page};
use memchr::memmem;
use serde_json::{Map, Value};
use url::Url;

const PASSWORDS: [&str; 3] = ["password-env", "password-file", "password"];
const KEYS: [&str; 6] = ["url", "form", "fields", "password-field", "success", "expired"];
const MAX_PASSWORD_BYTES: u64 = 4 << 10;

pub(in crate::middleware) struct Settings {
    /// May be relative to each host.
    pub url: String,
    /// Of the URL and the fields, so that another account logs in anew.
    pub hash: u64,
    /// Of all keys and the password, so that any correction gets new attempts.
    pub account: u64,
    form: Option<CssSelector>,
    fields: Vec<(String, String)>,
    password: String,
    password_field: Option<String>,
    success: Check,
    expired: Option<Check>,
}

/// Conditions on a response, all of which must hold.
struct Check {
    css: Option<CssSelector>,
    text: Option<String>,
    /// A part of the URL.
    url: Option<String>,
    status: Option<u64>,
}

fn mapping<'v>(value: &'v Value, known: &[&str]) -> anyhow::Result<&'v Map<String, Value>> {
    let map = value.as_object().filter(|map| !map.is_empty());
    let map = map.with_context(|| format!("expected keys with values, such as `{{{}: ...}}`", known[0]))?;
    let known: Vec<String> = known.iter().map(|key| (*key).to_owned()).collect();
    for (key, value) in map {
        // Without a space after the colon, YAML makes the value a part of the key.
        ensure!(!value.is_null(), "a key has no value; write `key: value`");
        check_key(key, &known)?;
    }
    Ok(map)
}

fn text(map: &Map<String, Value>, key: &str) -> anyhow::Result<Option<String>> {
    let text = |value: &Value| {
        value.as_str().map(str::to_owned).with_context(|| format!("`{key}` must be a quoted string"))
    };
    map.get(key).map(text).transpose()
}

fn selector(map: &Map<String, Value>, key: &str) -> anyhow::Result<Option<CssSelector>> {
    text(map, key)?
        .map(|text| CssSelector::parse(&text).map_err(|cause| anyhow!("`{key}`: {cause}")))
        .transpose()
}

fn password(map: &Map<String, Value>) -> anyhow::Result<String> {
    let password = match PASSWORDS.map(|key| text(map, key)) {
        [Ok(Some(name)), Ok(None), Ok(None)] => std::env::var(name)
            .ok()
            .context("the environment variable that `password-env` names is not set; export it")?,
        [Ok(None), Ok(Some(path)), Ok(None)] => read_text(Path::new(&path), MAX_PASSWORD_BYTES)
            .with_context(|| format!("cannot read the password file `{path}`"))?
            .trim_end_matches(['\r', '\n'])
            .to_owned(),
        [Ok(None), Ok(None), Ok(Some(password))] => password,
        _ => bail!("give one of `password-env` and `password-file`, as a quoted string"),
    };
    ensure!(!password.is_empty(), "the password is empty; set it");
    Ok(password)
}

/// Whether the password is in the environment or a file of the machine that reads the settings.
pub(in crate::middleware) fn names_local_password(login: &Value) -> bool {
    PASSWORDS[..2].iter().any(|key| login.get(key).is_some())
}

/// Replaces such a reference by the password.
pub(in crate::middleware) fn inline_password(login: &mut Value) -> anyhow::Result<()> {
    if let Some(map) = Some(names_local_password(login)).filter(|names| *names).and(login.as_object_mut()) {
        let password = password(map)?;
        map.retain(|key, _| !PASSWORDS.contains(&key.as_str()));
        map.insert("password".into(), password.into());
    }
    Ok(())
}

impl Check {
    fn parse(value: &Value) -> anyhow::Result<Self> {
        let map = mapping(value, &["css", "text", "url", "status"])?;
        let status =
            map.get("status").map(|it| it.as_u64().context("`status` must be a number")).transpose()?;
        Ok(Self { css: selector(map, "css")?, text: text(map, "text")?, url: text(map, "url")?, status })
    }

    fn reads_page(&self) -> bool {
        self.css.is_some() || self.text.is_some()
    }

    fn holds(&self, page: &Page<'_>, status: u16) -> bool {
        self.status.is_none_or(|wanted| wanted == u64::from(status))
            && self
                .url
                .as_ref()
                .is_none_or(|part| pattern::contains(&page.url[..url::Position::AfterPath], part))
            && self.is_on(page)
    }

    fn is_on(&self, page: &Page<'_>) -> bool {
        self.text.as_ref().is_none_or(|text| page.text().contains(text))
            && self.css.as_ref().is_none_or(|css| css.matches(page))
    }
}

impl Settings {
    pub(in crate::middleware) fn parse(value: &Value) -> anyhow::Result<Self> {
        let map = mapping(value, &[&KEYS[..], &PASSWORDS].concat())?;
        let url = text(map, "url")?.context("it has no `url`; give that of the page with the form")?;
        let is_web = |url: Url| matches!(url.scheme(), "http" | "https") && url.password().is_none();
        ensure!(
            url.starts_with('/') || Url::parse(&url).is_ok_and(is_web),
            "`url` must be a path, or an http or https URL"
        );
        const FIELDS: &str = "`fields` must map names to text, such as `{username: ada}`";
        let field = |(name, value): (&String, &Value)| match value {
            Value::String(text) => Ok((name.clone(), text.clone())),
            Value::Number(_) | Value::Bool(_) => Ok((name.clone(), value.to_string())),
            _ => bail!(FIELDS),
        };
        let fields = map.get("fields").map(|fields| fields.as_object().context(FIELDS)).transpose()?;
        let fields = fields.into_iter().flatten().map(field).collect::<anyhow::Result<Vec<_>>>()?;
        let success =
            map.get("success").context("it has no `success`; add a check such as `{css: a.logout}`")?;
        let password = password(map)?;
        Ok(Self {
            account: xxhash_rust::xxh3::xxh3_64(serde_json::json!([value, password]).to_string().as_bytes()),
            hash: xxhash_rust::xxh3::xxh3_64(serde_json::json!([url, fields]).to_string().as_bytes()),
            url,
            form: selector(map, "form")?,
            fields,
            password,
            password_field: text(map, "password-field")?,
            success: Check::parse(success).context("in `success`")?,
            expired: map.get("expired").map(Check::parse).transpose().context("in `expired`")?,
        })
    }

    fn forms(&self, page: &Page<'_>) -> impl Iterator<Item = Form> {
        let forms = Form::all(page, self.form.as_ref()).into_iter();
        forms.filter(|form| {
            self.password_field
                .as_ref()
                .map_or(form.password.is_some(), |it| form.has(it) || self.form.is_some())
        })
    }

    fn has_fields(&self, form: &Form) -> bool {
        self.fields.iter().all(|(name, _)| form.has(name))
    }

    /// A page may also have a form to register, so one with all the fields is preferred.
    pub(super) fn find_form(&self, page: &Page<'_>, _: u16) -> Option<Form> {
        self.forms(page).min_by_key(|form| !self.has_fields(form))
    }

    /// The body to submit.
    pub(super) fn fill(&self, form: Form) -> String {
        let name = self.password_field.clone().or_else(|| form.password.clone()).unwrap_or_default();
        let fields = self.fields.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        form.filled(fields.chain([(name.as_str(), self.password.as_str())]))
    }

    pub(super) fn is_success(&self, page: &Page<'_>, status: u16) -> bool {
        (status < 400 || self.success.status.is_some()) && self.success.holds(page, status)
    }

    /// Whether `success` can hold on other pages than the one after the login.
    pub(super) fn can_show_member(&self) -> bool {
        self.success.reads_page()
    }

    /// The page at which a login ends, if `success` names its path.
    pub(super) fn landing(&self, site: &Url) -> Option<Url> {
        site.join_as_written(self.success.url.as_ref().filter(|part| part.starts_with('/'))?).ok()
    }

    pub(super) fn shows_member(&self, page: &Page<'_>, _: u16) -> bool {
        self.can_show_member() && self.success.is_on(page)
    }

    /// Whether a redirect to `target` shows that the session has ended.
    pub(super) fn is_expired_url(&self, target: &Url) -> bool {
        let part = self.expired.as_ref().and_then(|check| check.url.as_ref());
        part.is_some_and(|part| pattern::contains(&target[..url::Position::AfterPath], part))
    }

    /// A quick test before [`Self::is_expired`].
    pub(super) fn may_be_expired(&self, body: &[u8]) -> bool {
        self.expired.is_some()
            || [b"assword", b"ASSWORD"].iter().any(|word| memmem::find(body, *word).is_some())
    }

    /// Whether a page is the logged-out version: by `expired`, or else because it has the login form and no sign of success.
    pub(super) fn is_expired(&self, page: &Page<'_>, status: u16) -> bool {
        match &self.expired {
            Some(check) => (check.reads_page() || check.status.is_some()) && check.holds(page, status),
            None => {
                self.forms(page).any(|form| self.has_fields(&form))
                    && !(self.success.reads_page() && self.success.holds(page, status))
            }
        }
    }
}
