//! DNS lookups with the system configuration: `/etc/hosts`, then the name servers in `/etc/resolv.conf`. The
//! resolver is created lazily, so fetching from IP addresses needs no configuration, and again when either file changes.

use std::{
    net::IpAddr,
    os::unix::fs::MetadataExt as _,
    pin::pin,
    sync::{Arc, LazyLock},
    time::{Duration, Instant, SystemTime},
};

use futures_util::future::{Either, select};
use hickory_resolver::{
    TokioResolver,
    config::{ResolveHosts, ResolverConfig, ResolverOpts},
    net::{NetError, runtime::TokioRuntimeProvider},
    proto::rr::{Name, RecordType},
    system_conf::read_system_conf,
};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::{
    budget::BUDGET,
    https_record,
    names::{Http3Lookup, Http3Record, Resolve, ResolveError, ResolveErrorKind, Resolving},
    phase,
};

/// How long the AAAA answer is awaited once there is an IPv4 address. Some name servers never send it.
const AAAA_GRACE: Duration = Duration::from_millis(250);
/// Sockets that a lookup can hold per name server: hickory transmits each of the two queries from up to three.
const SOCKETS_PER_SERVER: usize = 6;
const CONFIG_FILES: [&str; 2] = ["/etc/resolv.conf", "/etc/hosts"];
/// How often lookups check whether those have changed.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The DNS share of the descriptor budget.
static SOCKETS: LazyLock<Semaphore> = LazyLock::new(|| Semaphore::new(BUDGET.dns_sockets));

/// DNS resolver settings.
#[derive(Clone, Debug)]
pub struct DnsConfig {
    /// Look-ups in flight at most; more wait, which does not count towards their deadlines.
    pub concurrency: usize,
    /// Cache capacity, in answers.
    pub cache: u64,
    /// Minimum cache time, regardless of the record's TTL.
    pub min_ttl: Duration,
    /// Maximum cache time.
    pub max_ttl: Duration,
    /// Maximum cache time of a negative answer.
    pub negative_max_ttl: Duration,
    /// Timeout of one query to one name server. Each query is sent at most twice.
    pub attempt_timeout: Duration,
}

impl Default for DnsConfig {
    fn default() -> Self {
        Self {
            concurrency: 256,
            cache: 65_536,
            min_ttl: Duration::from_secs(60),
            max_ttl: Duration::from_secs(60 * 60),
            negative_max_ttl: Duration::from_secs(5 * 60),
            attempt_timeout: Duration::from_secs(3),
        }
    }
}

/// The system's resolver.
pub(super) struct SystemResolver {
    config: DnsConfig,
    loaded: Mutex<Option<Loaded>>,
}

/// The resolver for one version of the [`CONFIG_FILES`].
#[derive(Clone)]
struct Loaded {
    system: Result<Arc<System>, ResolveError>,
    versions: [Option<FileVersion>; 2],
    generation: u64,
    checked: Instant,
}

/// A file's inode, size and modification time.
type FileVersion = (u64, u64, SystemTime);

fn version_of(path: &str) -> Option<FileVersion> {
    let metadata = std::fs::metadata(path).ok()?;
    Some((metadata.ino(), metadata.len(), metadata.modified().ok()?))
}

struct System {
    resolver: TokioResolver,
    /// Sockets reserved for each lookup.
    sockets: u32,
    /// Why there are no name servers, if so.
    without_servers: Option<String>,
}

impl SystemResolver {
    pub(super) fn new(config: DnsConfig) -> Self {
        Self { config, loaded: Mutex::default() }
    }

    fn current(&self) -> Loaded {
        let mut loaded = self.loaded.lock();
        if let Some(loaded) = loaded.as_ref().filter(|loaded| loaded.checked.elapsed() < RECHECK_INTERVAL) {
            return loaded.clone();
        }

        let versions = CONFIG_FILES.map(version_of);
        let checked = Instant::now();
        // Without name servers, the file may only have been unreadable for lack of a descriptor.
        let has_servers =
            |old: &Loaded| old.system.as_ref().is_ok_and(|system| system.without_servers.is_none());
        let next = match loaded.take() {
            Some(old) if old.versions == versions && has_servers(&old) => Loaded { checked, ..old },
            old => Loaded {
                system: System::new(&self.config).map(Arc::new),
                versions,
                generation: old.map_or(0, |old| old.generation + 1),
                checked,
            },
        };
        loaded.insert(next).clone()
    }
}

impl Resolve for SystemResolver {
    fn resolve(&self, name: &str) -> Resolving {
        let system = self.current().system;
        let name = name.to_owned();
        Box::pin(async move { system?.look_up(&name).await })
    }

    fn http3_record(&self, name: &str, port: u16) -> Option<Http3Lookup> {
        let (system, name) = (self.current().system.ok()?, name.to_owned());
        Some(Box::pin(async move { system.http3_record(&name, port).await }))
    }

    fn generation(&self) -> u64 {
        self.current().generation
    }
}

impl System {
    fn new(config: &DnsConfig) -> Result<Self, ResolveError> {
        match read_system_conf() {
            Ok((servers, options)) => Self::with_servers(config, servers, options),
            // The hosts file still works without name servers.
            Err(error) => Ok(Self {
                without_servers: Some(error.to_string()),
                ..Self::with_servers(config, ResolverConfig::default(), ResolverOpts::default())?
            }),
        }
    }

    fn with_servers(
        config: &DnsConfig,
        servers: ResolverConfig,
        mut options: ResolverOpts,
    ) -> Result<Self, ResolveError> {
        let parallel = servers.name_servers().len().min(options.num_concurrent_reqs).max(1);
        let sockets = u32::try_from((parallel * SOCKETS_PER_SERVER).min(BUDGET.dns_sockets)).unwrap_or(1);
        options.use_hosts_file = ResolveHosts::Always;
        options.cache_size = config.cache;
        options.positive_min_ttl = Some(config.min_ttl);
        options.positive_max_ttl = Some(config.max_ttl);
        options.negative_max_ttl = Some(config.negative_max_ttl);
        options.timeout = config.attempt_timeout;
        options.attempts = 1;
        options.max_active_requests = config.concurrency.saturating_mul(2);
        let builder = TokioResolver::builder_with_config(servers, TokioRuntimeProvider::default());
        let resolver = builder.with_options(options).build().map_err(|error| ResolveError {
            kind: ResolveErrorKind::Failed,
            message: format!("cannot set up the resolver: {error}"),
        })?;
        Ok(Self { resolver, sockets, without_servers: None })
    }

    async fn look_up(&self, name: &str) -> Result<Vec<IpAddr>, ResolveError> {
        // Names on the web are fully qualified, so bypass the system's search domains.
        let query = Name::from_ascii(name).map(|mut query| {
            query.set_fqdn(true);
            query
        });
        let query = query.map_err(|error| ResolveError {
            kind: ResolveErrorKind::NoAddress,
            message: format!("{name} is not a valid DNS name: {error}"),
        })?;
        let _sockets = phase::queue_for_dns(&SOCKETS, self.sockets).await;
        let v4 = pin!(self.records(query.clone(), RecordType::A));
        let v6 = pin!(self.records(query, RecordType::AAAA));
        let answers = match select(v4, v6).await {
            Either::Left((v4, v6)) => {
                let v6 = other_family(&v4, v6, AAAA_GRACE).await;
                (v4, v6)
            }
            // Many machines have no IPv6 route, so the A answer is worth a longer wait.
            Either::Right((v6, v4)) => (other_family(&v6, v4, self.resolver.options().timeout).await, v6),
        };
        match answers {
            (Ok(v4), Ok(v6)) => Ok([v4, v6].concat()),
            (Ok(found), Err(_)) | (Err(_), Ok(found)) => Ok(found),
            (Err(error), Err(_)) => Err(self.explain(name, &error)),
        }
    }

    async fn http3_record(&self, name: &str, port: u16) -> Option<Http3Record> {
        // The record is optional and some name servers never answer for it, so address lookups keep half the sockets.
        if self.without_servers.is_some() || SOCKETS.available_permits() < BUDGET.dns_sockets / 2 {
            return None;
        }
        let _sockets = SOCKETS.try_acquire_many(self.sockets.div_ceil(2)).ok()?;
        let found =
            self.resolver.lookup(https_record::query_name(name, port)?, RecordType::HTTPS).await.ok()?;
        https_record::select(found.answers(), name, port)
    }

    async fn records(&self, name: Name, kind: RecordType) -> Answer {
        let found = self.resolver.lookup(name, kind).await?;
        Ok(found.answers().iter().filter_map(|record| record.data.ip_addr()).collect())
    }

    fn explain(&self, name: &str, error: &NetError) -> ResolveError {
        if let Some(reason) = &self.without_servers {
            let message = format!(
                "cannot resolve {name}: it is not in the hosts file, and there are no name servers \
                 ({reason}); add them to /etc/resolv.conf, or pass --resolve"
            );
            return ResolveError { kind: ResolveErrorKind::Failed, message };
        }
        if error.is_nx_domain() {
            return ResolveError {
                kind: ResolveErrorKind::NoAddress,
                message: format!("{name} was not found in DNS"),
            };
        }
        let kind = match error {
            NetError::Timeout => ResolveErrorKind::Timeout,
            _ if is_empty_answer(error) => ResolveErrorKind::NoAddress,
            _ => ResolveErrorKind::Failed,
        };
        ResolveError { kind, message: format!("cannot resolve {name}: {error}") }
    }
}

type Answer = Result<Vec<IpAddr>, NetError>;

/// Waits for the `second` answer; only for `grace` if the `first` has addresses or says that the name does not exist.
async fn other_family(first: &Answer, second: impl Future<Output = Answer>, grace: Duration) -> Answer {
    if first.as_ref().map_or_else(NetError::is_nx_domain, |found| !found.is_empty()) {
        tokio::time::timeout(grace, second).await.unwrap_or(Err(NetError::Timeout))
    } else {
        second.await
    }
}

/// NOERROR without records; the library reports SERVFAIL and REFUSED in the same variant.
fn is_empty_answer(error: &NetError) -> bool {
    use hickory_resolver::net::DnsError;
    use hickory_resolver::proto::op::ResponseCode;
    matches!(error, NetError::Dns(DnsError::NoRecordsFound(found)) if found.response_code == ResponseCode::NoError)
}

#[cfg(test)]
mod tests {
    use hickory_resolver::config::NameServerConfig;
    use hickory_resolver::proto::op::Message;
    use hickory_resolver::proto::rr::rdata::HTTPS;
    use hickory_resolver::proto::rr::rdata::svcb::{
        Alpn, Mandatory, SVCB, SvcParamKey as Key, SvcParamValue as Value,
    };
    use hickory_resolver::proto::rr::{RData, Record};
    use tokio::net::UdpSocket;

    use super::*;

    /// A resolver whose name server answers with `addresses` and drops queries for any other record type.
    async fn resolver(addresses: Vec<IpAddr>, attempt_timeout: Duration) -> System {
        serving("a.test.", addresses.into_iter().map(RData::from).collect(), attempt_timeout).await
    }

    async fn serving(name: &'static str, records: Vec<RData>, attempt_timeout: Duration) -> System {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let mut server = NameServerConfig::udp(socket.local_addr().unwrap().ip());
        server.connections[0].port = socket.local_addr().unwrap().port();
        tokio::spawn(async move {
            let mut packet = [0; 1500];
            while let Ok((length, client)) = socket.recv_from(&mut packet).await {
                let mut message = Message::from_vec(&packet[..length]).unwrap().into_response();
                let query = message.queries[0].clone();
                for data in records.iter().filter(|data| data.record_type() == query.query_type()) {
                    message.add_answer(Record::from_rdata(query.name().clone(), 60, data.clone()));
                }
                if !message.answers.is_empty() && query.name().to_ascii() == name {
                    socket.send_to(&message.to_vec().unwrap(), client).await.unwrap();
                }
            }
        });
        let config = DnsConfig { attempt_timeout, ..DnsConfig::default() };
        System::with_servers(
            &config,
            ResolverConfig::from_name_servers(vec![server]),
            ResolverOpts::default(),
        )
        .unwrap()
    }

    #[tokio::test]
    async fn dropped_queries_for_one_family_do_not_fail_the_other() {
        let [v4, v6]: [IpAddr; 2] = ["127.0.0.1", "::1"].map(|it| it.parse().unwrap());
        for (addresses, attempt_seconds) in [(vec![v4], 600), (vec![v6], 1), (vec![v4, v6], 600)] {
            let system = resolver(addresses.clone(), Duration::from_secs(attempt_seconds)).await;
            let found = tokio::time::timeout(Duration::from_secs(30), system.look_up("a.test")).await;
            assert_eq!(found.unwrap().unwrap(), addresses);
        }
    }

    #[tokio::test]
    async fn https_records_name_the_http3_port() {
        let alpn = |id: &str| (Key::Alpn, Value::Alpn(Alpn(vec![id.to_owned()])));
        let h3_at = |port| vec![alpn("h3"), (Key::Port, Value::Port(port))];
        let needs_ech = (Key::Mandatory, Value::Mandatory(Mandatory(vec![Key::EchConfigList])));
        for (name, port, records, expected) in [
            ("a.test.", 443, vec![(1, ".", vec![alpn("h3")])], Some(443)),
            ("_8443._https.a.test.", 8443, vec![(1, "a.test.", vec![alpn("h3")])], Some(8443)),
            ("a.test.", 443, vec![(3, ".", h3_at(1)), (2, ".", h3_at(2)), (1, "b.test.", h3_at(3))], Some(2)),
            ("a.test.", 443, vec![(1, ".", vec![alpn("h2")])], None),
            ("a.test.", 443, vec![(1, ".", h3_at(1)), (0, "b.test.", vec![])], None),
            ("a.test.", 443, vec![(1, ".", vec![needs_ech, alpn("h3")])], None),
        ] {
            let data = records.iter().cloned().map(|(priority, target, params)| {
                RData::HTTPS(HTTPS(SVCB::new(priority, Name::from_ascii(target).unwrap(), params)))
            });
            let system = serving(name, data.collect(), Duration::from_secs(30)).await;
            let found = system.http3_record("a.test", port).await;
            assert_eq!(found.map(|record| record.port), expected, "{records:?}");
        }
    }

    #[tokio::test]
    async fn a_silent_name_server_is_a_timeout() {
        let system = resolver(Vec::new(), Duration::from_millis(100)).await;
        assert_eq!(system.look_up("a.test").await.unwrap_err().kind, ResolveErrorKind::Timeout);
    }
}
