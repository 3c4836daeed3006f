//! Recognises the URLs that ask for a login. A core.

use parking_lot::Mutex;
use url::{Position, Url};
use xxhash_rust::xxh3::xxh3_64;

/// Without `-` and `_`.
const SIGN_IN: [&str; 9] =
    ["login", "logon", "signin", "signon", "wplogin", "authorize", "anmelden", "connexion", "inloggen"];
/// Redirects to one sign-in page that lead to a warning.
const REDIRECTS: u32 = 5;

fn is_one_of(names: &[&str], text: &str) -> bool {
    let letters =
        || text.bytes().filter(|byte| !matches!(byte, b'-' | b'_')).map(|byte| byte.to_ascii_lowercase());
    names.iter().any(|name| letters().eq(name.bytes()))
}

/// The path's last segment, without an extension.
fn name(url: &Url) -> &str {
    let segment = url.path().trim_end_matches('/').rsplit('/').next().unwrap_or_default();
    segment.split(['.', ';']).next().unwrap_or_default()
}

/// Whether the path of a URL names a login.
pub fn is_sign_in_page(url: &Url) -> bool {
    is_one_of(&SIGN_IN, name(url))
}

/// Whether a redirect from `source` may lead to a login: by a segment of its path, or because it takes `source` along.
pub(crate) fn may_sign_in(target: &Url, source: &Url) -> bool {
    let is_step = |name: &str| {
        is_one_of(&SIGN_IN, name)
            || is_one_of(&["auth", "authenticate", "oauth", "oauth2", "sso", "saml", "cas"], name)
    };
    let is_source = |value: &str| value == source.as_str() || value == &source[Position::BeforePath..];
    target.path().split(['/', '.']).any(is_step) || target.query_pairs().any(|(_, value)| is_source(&value))
}

/// Counts the redirects to the sign-in page that was last redirected to.
#[derive(Default)]
pub(crate) struct SignIns(Mutex<(u64, u32)>);

impl SignIns {
    /// Counts a redirect to `target`, and returns whether it is one of many to a sign-in page.
    pub(crate) fn is_repeated(&self, target: &Url) -> bool {
        if !is_sign_in_page(target) {
            return false;
        }
        let page = xxh3_64(target[..Position::AfterPath].as_bytes());
        let mut last = self.0.lock();
        *last = (page, if last.0 == page { last.1.saturating_add(1) } else { 1 });
        last.1 >= REDIRECTS
    }
}
