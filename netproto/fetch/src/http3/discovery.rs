//! Feeds [`Origins`] from `Alt-Svc` headers and HTTPS records.
//!
//! Only offers on the origin's own host are taken. A site therefore cannot direct requests at a third party, and
//! `--resolve` and politeness by address mean the same over both transports.

use std::{sync::Arc, time::Duration};

use http::{HeaderMap, HeaderValue, header};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};
use url::Url;

use super::origins::{Offer, Origins, Route};
use crate::{
    alt_svc::{self, AltSvc, Alternative},
    exchange::{Request, origin},
    guard::AddressGuard,
    names::Names,
};

/// How long a request waits for the HTTPS record. A later answer serves later requests.
const RECORD_WAIT: Duration = Duration::from_millis(50);
const MIN_RECORD_TTL: Duration = Duration::from_secs(60);
const MAX_RECORD_TTL: Duration = Duration::from_secs(24 * 60 * 60);

pub(super) struct Discovery {
    pub(super) origins: Mutex<Origins>,
    names: Names,
    guard: AddressGuard,
}

impl Discovery {
    pub(super) fn new(names: Names, guard: AddressGuard) -> Self {
        Self { origins: Mutex::new(Origins::new()), names, guard }
    }

    pub(super) async fn route(self: &Arc<Self>, request: &Request) -> Option<Route> {
        let Request { ref url, deadlines, .. } = *request;
        let known = || self.origins.lock().route(origin(url), Instant::now());
        if let Some(route) = known() {
            return Some(route);
        }
        let name = url.domain()?;
        if !self.origins.lock().claim_lookup(origin(url), Instant::now()) {
            return None;
        }
        let lookup = self.names.http3_record(name, url.port_or_known_default()?)?;
        let (this, url) = (Arc::clone(self), url.clone());
        let task = tokio::spawn(async move {
            if let Ok(Some(record)) = timeout(deadlines.dns, lookup).await
                && this.permits(&url, record.port)
            {
                let expires = Instant::now() + record.ttl.clamp(MIN_RECORD_TTL, MAX_RECORD_TTL);
                this.origins.lock().set_record(origin(&url), Offer { port: record.port, expires });
            }
        });
        timeout(RECORD_WAIT.min(deadlines.total / 4), task).await.ok()?.ok()?;
        known()
    }

    pub(super) fn learn(&self, url: &Url, headers: &HeaderMap) {
        let lines: Vec<_> = headers.get_all(header::ALT_SVC).iter().map(HeaderValue::as_bytes).collect();
        let alternatives = match alt_svc::parse(&lines.join(&b',')) {
            None => return,
            Some(AltSvc::Clear) => Vec::new(),
            Some(AltSvc::Alternatives(alternatives)) => alternatives,
        };
        let usable = |it: &Alternative| {
            let same_host = it.host.is_none() || it.host == url.host().map(|host| host.to_owned());
            it.protocol == "h3" && same_host && self.permits(url, it.port)
        };
        let age = headers.get(header::AGE).and_then(|age| age.to_str().ok()?.parse().ok()).unwrap_or(0);
        let offer = alternatives.into_iter().find(usable).map(|it| Offer {
            port: it.port,
            expires: Instant::now() + it.max_age.saturating_sub(Duration::from_secs(age)),
        });
        self.origins.lock().set_alt_svc(origin(url), offer);
    }

    fn permits(&self, url: &Url, port: u16) -> bool {
        let mut url = url.clone();
        url.set_port(Some(port)).is_ok() && self.guard.check_url(&url).is_ok()
    }
}
