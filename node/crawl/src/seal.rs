//! Encrypts the cookies, logins and passwords of a crawl whose state lies inside its output directory, which users publish.
//!
//! The key belongs to the user, and stays outside that directory. Without it a crawl still resumes, but has no session.

use std::{
    borrow::Cow,
    io::{ErrorKind, Write as _},
    path::PathBuf,
    sync::LazyLock,
};

use anyhow::Context as _;
use aws_lc_rs::aead::{AES_256_GCM_SIV, Aad, LessSafeKey, Nonce, UnboundKey};
use data_encoding::BASE64URL_NOPAD;
use dolomedes_document::url::AsWritten as _;
use dolomedes_options::redact;
use url::{Position, Url};

/// The first byte of sealed data. Cookies and logins are text, so unsealed ones never begin with it.
const VERSION: u8 = 1;
/// Begins the user name of a URL whose login is sealed.
const LOGIN_MARK: &str = "dolomedes-sealed.";

/// Read, or created, only when a crawl has something to seal.
static KEY: LazyLock<Option<LessSafeKey>> = LazyLock::new(|| {
    let key = load_key().or_else(|error| {
        dolomedes_telemetry::notice!(
            "warning: the next run will not have this one's cookies: {error:#}; set XDG_STATE_HOME to a directory that you can write to"
        );
        key_of(&random_bytes()?)
    });
    key.ok()
});

fn random_bytes() -> anyhow::Result<[u8; 32]> {
    let mut bytes = [0; 32];
    aws_lc_rs::rand::fill(&mut bytes)?;
    Ok(bytes)
}

fn key_of(bytes: &[u8]) -> anyhow::Result<LessSafeKey> {
    Ok(LessSafeKey::new(UnboundKey::new(&AES_256_GCM_SIV, bytes).context("it is damaged")?))
}

fn load_key() -> anyhow::Result<LessSafeKey> {
    let state = std::env::var_os("XDG_STATE_HOME").map(PathBuf::from).filter(|dir| dir.is_absolute());
    let state = state.or_else(|| Some(std::env::home_dir()?.join(".local/state")));
    let dir = state.context("there is no home directory")?.join("dolomedes");
    let path = dir.join("key");

    let load = || {
        if !path.exists() {
            dolomedes_storage::private::create_dir(&dir)?;
            let mut file = tempfile::NamedTempFile::new_in(&dir)?;
            file.write_all(&random_bytes()?)?;
            file.as_file().sync_all()?;
            // Of two crawls that start together, both use the first one's key.
            if let Err(failure) = file.persist_noclobber(&path)
                && failure.error.kind() != ErrorKind::AlreadyExists
            {
                return Err(failure.error.into());
            }
            dolomedes_storage::file::sync_dir(&dir)?;
        }
        key_of(&std::fs::read(&path)?)
    };
    load().with_context(|| format!("cannot use the key `{}`", path.display()))
}

/// With AES-GCM-SIV, a fixed nonce reveals only whether two texts are equal. The scheduler relies on that to skip unchanged cookies.
fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; 12])
}

pub(crate) fn is_closed(data: &[u8]) -> bool {
    data.first() == Some(&VERSION)
}

/// Encrypts `text`. The result is empty if there is no key.
pub(crate) fn close(text: &[u8]) -> Vec<u8> {
    if text.is_empty() {
        return Vec::new();
    }
    let mut data = text.to_vec();
    match KEY.as_ref().map(|key| key.seal_in_place_append_tag(nonce(), Aad::empty(), &mut data)) {
        Some(Ok(())) => [&[VERSION], &data[..]].concat(),
        _ => Vec::new(),
    }
}

/// The text of data that may be sealed. It is empty if another key has sealed it.
pub(crate) fn open(data: &[u8]) -> Cow<'_, [u8]> {
    let Some(sealed) = data.strip_prefix(&[VERSION]) else { return data.into() };
    let mut buffer = sealed.to_vec();
    let text = KEY.as_ref().and_then(|key| key.open_in_place(nonce(), Aad::empty(), &mut buffer).ok());
    text.map_or_default(|text| text.to_vec()).into()
}

/// A URL with its login sealed, if it has one.
pub(crate) fn close_login(text: &str) -> String {
    let Some(url) = Url::parse_as_written(text).ok().filter(redact::has_credentials) else {
        return text.to_owned();
    };
    let login = close(url[Position::BeforeUsername..Position::BeforeHost].as_bytes());
    let (scheme, rest) = (&url[..Position::BeforeUsername], &url[Position::BeforeHost..]);
    format!("{scheme}{LOGIN_MARK}{}@{rest}", BASE64URL_NOPAD.encode(&login))
}

/// The inverse of [`close_login`]. A login that another key has sealed is left out.
pub(crate) fn open_login(text: &str) -> String {
    let Ok(url) = Url::parse_as_written(text) else { return text.to_owned() };
    let Some(sealed) = url.username().strip_prefix(LOGIN_MARK) else { return text.to_owned() };
    let sealed = BASE64URL_NOPAD.decode(sealed.as_bytes()).unwrap_or_default();
    let login = String::from_utf8_lossy_owned(open(&sealed).into_owned());
    format!("{}{login}{}", &url[..Position::BeforeUsername], &url[Position::BeforeHost..])
}
