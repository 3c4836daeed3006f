//! Decides which requests may reach the dashboard's data, before any token is looked at. A core.

use http::{HeaderMap, uri::Authority};
use url::Host;

const CROSS_SITE: &str = "cross-site request refused; no other web page may use this API";
const CLEAR_TEXT: &str = "access tokens are not accepted in clear text beyond loopback; start the node with \
                          --http-cert and --http-key (on a private network, --allow-http HOST serves programs), or open the dashboard at localhost through an SSH tunnel";
const LOCAL_ONLY: &str = "this dashboard has no access tokens, so it works only at localhost; use an SSH tunnel \
                          from another machine";
const OTHER_USER: &str = "this server has no access tokens, so it serves only the user who started it; to share it, \
                          run `serve --require-token` or a secure cluster";
const FOREIGN_HOST: &str = "this endpoint listens on loopback; address it as localhost or by IP address";

/// How a request arrived.
#[derive(Clone, Copy, Debug)]
pub(super) struct Transport {
    pub tls: bool,
    pub local_peer: bool,
    /// Whether the peer is a process of the server's own user, or of root.
    pub is_owner: bool,
    pub local_listener: bool,
    /// Whether the operator allows plain HTTP under the host name of this request.
    pub allows_clear_text: bool,
}

/// Checks a request to the API. `tokens`: the backend will ask for an access token.
pub(super) fn check_api(transport: Transport, headers: &HeaderMap, tokens: bool) -> Result<(), &'static str> {
    // Another origin can set a custom header only after a CORS preflight, which is never granted.
    if !headers.contains_key("x-requested-with") {
        return Err(CROSS_SITE);
    }
    check_program(transport, headers, tokens)
}

/// The same for the API of programs, which send no custom header. A browser says where a request comes from.
pub(super) fn check_program(
    transport: Transport,
    headers: &HeaderMap,
    tokens: bool,
) -> Result<(), &'static str> {
    let is_foreign = match headers.get("sec-fetch-site") {
        // `none` is an address that the user has typed.
        Some(site) => site != "same-origin" && site != "none",
        None => {
            headers.contains_key("origin")
                && !is_own_origin(headers)
                && !headers.contains_key("x-requested-with")
        }
    };
    if is_foreign {
        return Err(CROSS_SITE);
    }
    let proxied =
        ["forwarded", "x-forwarded-for", "x-forwarded-proto"].iter().any(|name| headers.contains_key(*name));
    // After DNS rebinding, a foreign page connects from loopback but still sends its own host name.
    let local = transport.local_peer && !proxied && host(headers).is_some_and(|host| is_loopback(&host));
    let encrypted = match headers.get("x-forwarded-proto") {
        Some(scheme) => scheme == "https" && (transport.local_peer || transport.tls),
        None => transport.tls,
    };
    match tokens {
        false if local && !transport.is_owner => Err(OTHER_USER),
        _ if local => Ok(()),
        true if encrypted || transport.allows_clear_text => Ok(()),
        true => Err(CLEAR_TEXT),
        false => Err(LOCAL_ONLY),
    }
}

/// Checks a request that needs no token. DNS rebinding must not expose what the operator has bound to loopback.
pub(super) fn check_public(transport: Transport, headers: &HeaderMap) -> Result<(), &'static str> {
    let foreign = host(headers).is_some_and(|host| matches!(host, Host::Domain(_)) && !is_loopback(&host));
    if foreign && transport.local_listener && !transport.tls { Err(FOREIGN_HOST) } else { Ok(()) }
}

/// Some programs name the server itself as their origin. DNS rebinding does too, which the check of the host refuses.
fn is_own_origin(headers: &HeaderMap) -> bool {
    let text = |name| headers.get(name)?.to_str().ok();
    text("origin")
        .and_then(|origin| origin.split_once("://"))
        .is_some_and(|(_, authority)| Some(authority) == text("host"))
}

pub(super) fn host(headers: &HeaderMap) -> Option<Host> {
    let text = String::from_utf8_lossy(headers.get("host")?.as_bytes());
    let parsed = text.parse::<Authority>().ok().and_then(|authority| Host::parse(authority.host()).ok());
    Some(parsed.unwrap_or_else(|| Host::Domain(text.into_owned())))
}

fn is_loopback(host: &Host) -> bool {
    match host {
        Host::Domain(name) => name == "localhost",
        Host::Ipv4(address) => address.is_loopback(),
        Host::Ipv6(address) => address.is_loopback(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_needs_loopback_or_a_token_over_tls() {
        let (anyone, token, nobody) = ((true, true), (false, true), (false, false));
        for (tls, local_peer, host, header, allowed) in [
            (false, true, "127.0.0.1:9100", None, anyone),
            (false, true, "LOCALHOST:1", None, anyone),
            (false, true, "[::1]:9100", None, anyone),
            (false, true, "localhost.site.test", None, nobody),
            (false, true, "127.0.0.1.site.test", None, nobody),
            (false, true, "", None, nobody),
            (false, false, "localhost", None, nobody),
            (true, false, "node.test", None, token),
            (true, false, "node.test", Some(("x-forwarded-proto", "http")), nobody),
            (false, true, "node.test", Some(("x-forwarded-proto", "https")), token),
            (false, false, "node.test", Some(("x-forwarded-proto", "https")), nobody),
            (false, true, "localhost", Some(("x-forwarded-for", "192.0.2.1")), nobody),
            (false, true, "localhost", Some(("sec-fetch-site", "same-site")), nobody),
        ] {
            let mut headers = HeaderMap::new();
            for (name, value) in [("host", host), ("x-requested-with", "test")].into_iter().chain(header) {
                headers.insert(name, value.parse().unwrap());
            }
            let transport = Transport {
                tls,
                local_peer,
                is_owner: local_peer,
                local_listener: false,
                allows_clear_text: false,
            };
            let passes = |tokens| check_api(transport, &headers, tokens).is_ok();
            assert_eq!((passes(false), passes(true)), allowed, "{transport:?} {headers:?}");

            let stranger = Transport { is_owner: false, ..transport };
            let passes = |tokens| check_api(stranger, &headers, tokens).is_ok();
            assert_eq!((passes(false), passes(true)), (false, allowed.1), "{stranger:?} {headers:?}");
        }
    }
}
