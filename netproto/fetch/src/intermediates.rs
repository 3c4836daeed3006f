//! Intermediate certificates that a server forgot to send: where to get them (Authority Information Access, RFC 5280
//! 4.2.2.1), and a cache of downloads. They only complete a chain; they are never trusted as roots.

use std::{num::NonZeroUsize, sync::Arc, time::Duration};

use lru::LruCache;
use parking_lot::{Mutex, MutexGuard};
use rustls::pki_types::{CertificateDer, pem::PemObject};
use tokio::{sync::OnceCell, time::Instant};
use url::Url;
use x509_cert::{
    Certificate,
    der::{Decode, oid::db::rfc5280::ID_AD_CA_ISSUERS},
    ext::pkix::{AuthorityInfoAccessSyntax, name::GeneralName},
};

/// Maximum number of certificates downloaded for one chain.
pub(super) const MAX_MISSING: usize = 3;
/// Maximum size of a download.
pub(super) const MAX_BYTES: u64 = 16 * 1024;
/// Certificates of a chain that are searched for its end.
const MAX_CHAIN: usize = 10;
const MAX_CACHED: NonZeroUsize = NonZeroUsize::new(256).unwrap();
const SUCCESS_TTL: Duration = Duration::from_secs(60 * 60);
const FAILURE_TTL: Duration = Duration::from_secs(30);

type Cache = LruCache<Url, Arc<OnceCell<Download>>>;

/// Downloads by URL.
#[derive(Debug)]
pub(super) struct Intermediates(Mutex<Cache>);

#[derive(Debug)]
struct Download {
    result: Result<CertificateDer<'static>, String>,
    expires: Instant,
}

impl Intermediates {
    pub(super) fn new() -> Self {
        Self(Mutex::new(LruCache::sparse(MAX_CACHED)))
    }

    /// The cache, without an expired entry for `url`.
    fn fresh(&self, url: &Url) -> MutexGuard<'_, Cache> {
        let mut cache = self.0.lock();
        if cache.peek(url).and_then(|cell| cell.get()).is_some_and(|it| it.expires <= Instant::now()) {
            cache.pop(url);
        }
        cache
    }

    /// The certificate that was downloaded from `url`.
    pub(super) fn get(&self, url: &Url) -> Option<CertificateDer<'static>> {
        self.fresh(url).get(url)?.get()?.result.clone().ok()
    }

    /// Runs `download` unless the outcome for `url` is cached or another request is already at it.
    pub(super) async fn load(
        &self,
        url: &Url,
        download: impl Future<Output = Result<bytes::Bytes, String>>,
    ) -> Result<(), String> {
        let cell = Arc::clone(self.fresh(url).get_or_insert_ref(url, Arc::default));
        let loaded = cell.get_or_init(|| async {
            let result = download.await.and_then(|body| parse(&body));
            let ttl = if result.is_ok() { SUCCESS_TTL } else { FAILURE_TTL };
            Download { result, expires: Instant::now() + ttl }
        });
        loaded.await.result.as_ref().map(|_| ()).map_err(String::clone)
    }
}

fn parse(body: &[u8]) -> Result<CertificateDer<'static>, String> {
    let der = CertificateDer::from_pem_slice(body).unwrap_or_else(|_| body.to_vec().into());
    Certificate::from_der(&der).map_err(|_| "it is not a DER or PEM certificate")?;
    Ok(der)
}

/// Follows issuers from `leaf` through `chain`, and returns where the first one that is missing can be downloaded.
pub(super) fn missing_issuer(leaf: &CertificateDer<'_>, chain: &[CertificateDer<'_>]) -> Option<Url> {
    let mut last = Certificate::from_der(leaf).ok()?;
    let mut rest: Vec<_> =
        chain.iter().take(MAX_CHAIN).filter_map(|der| Certificate::from_der(der).ok()).collect();
    while let Some(at) =
        rest.iter().position(|it| it.tbs_certificate().subject() == last.tbs_certificate().issuer())
    {
        last = rest.swap_remove(at);
    }
    let (_, access) = last.tbs_certificate().get_extension::<AuthorityInfoAccessSyntax>().ok()??;
    access.0.iter().filter(|it| it.access_method == ID_AD_CA_ISSUERS).find_map(|it| {
        let GeneralName::UniformResourceIdentifier(uri) = &it.access_location else { return None };
        Url::parse(uri.as_str()).ok().filter(|url| matches!(url.scheme(), "http" | "https"))
    })
}
