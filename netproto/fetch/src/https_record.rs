//! What the HTTPS records of an origin (RFC 9460) say about HTTP/3. Pure.

use std::time::Duration;

use hickory_resolver::proto::rr::rdata::svcb::{SVCB, SvcParamKey as Key, SvcParamValue as Value};
use hickory_resolver::proto::rr::{Name, RData, Record};

use super::names::Http3Record;

/// The name that holds the records of an origin.
pub(super) fn query_name(host: &str, port: u16) -> Option<Name> {
    Name::from_ascii(if port == 443 { format!("{host}.") } else { format!("_{port}._https.{host}.") }).ok()
}

/// The best of the `answers` that offers HTTP/3 on the origin's own host.
pub(super) fn select(answers: &[Record], host: &str, port: u16) -> Option<Http3Record> {
    let host = query_name(host, 443)?;
    let mut offers = Vec::new();
    for record in answers {
        let RData::HTTPS(service) = &record.data else { continue };
        // An alias to another host overrides all other records.
        if service.svc_priority == 0 {
            return None;
        }
        let target = &service.target_name;
        if target.is_root() || *target == host || *target == record.name {
            offers.extend(http3_port(service, port).map(|port| (service.svc_priority, port, record.ttl)));
        }
    }
    let (_, port, ttl) = offers.into_iter().min()?;
    Some(Http3Record { port, ttl: Duration::from_secs(ttl.into()) })
}

fn http3_port(service: &SVCB, mut port: u16) -> Option<u16> {
    let supported = |key: &Key| matches!(key, Key::Alpn | Key::NoDefaultAlpn | Key::Port);
    let mut offered = false;
    for (_, value) in &service.svc_params {
        match value {
            Value::Alpn(ids) => offered = ids.0.iter().any(|id| id == "h3"),
            Value::Port(other) => port = *other,
            Value::Mandatory(keys) if !keys.0.iter().all(supported) => return None,
            _ => {}
        }
    }
    offered.then_some(port)
}
