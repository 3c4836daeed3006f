//! A program written against the release f7e7dee. If it stops compiling, fix the library and leave this file as it is.
//!
//! It covers the types that are most likely to grow. `tests/compat` covers all of them, but does not compare the types of
//! fields and parameters.
#![allow(deprecated, reason = "released names must keep working")]
#![allow(dead_code, unused_imports, reason = "most of this only has to compile")]

use std::{
    collections::BTreeMap,
    net::IpAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;

/// Writes a full literal of each struct, with fields of the given types.
macro_rules! structs {
    ($($name:ident { $($field:ident: $type:ty),* $(,)? })*) => {
        $(const _: fn() -> $name = || $name { $($field: any::<$type>()),* };)*
    };
}

/// Writes an exhaustive match on each enum, with fields of the given types.
macro_rules! enums {
    ($($name:ident {
        $($variant:ident $(($inner:ty))? $({ $($field:ident: $type:ty),* $(,)? })?),* $(,)?
    })*) => {
        $(const _: fn($name) = |value| match value {
            $($name::$variant { .. } => {
                let _ = $name::$variant $((any::<$inner>()))? $({ $($field: any::<$type>()),* })?;
            })*
        };)*
    };
}

/// Implements each trait for [`Custom`], with the given methods.
macro_rules! implement {
    ($($name:ident { $(fn $method:ident($receiver:ty $(, $parameter:ty)*) -> $result:ty;)* })*) => {
        $(impl $name for Custom {
            $(fn $method(self: $receiver $(, _: $parameter)*) -> $result { any() })*
        })*
    };
}

/// Stands for a value in code that is never run.
fn any<T>() -> T {
    unreachable!()
}

/// Implements the released traits, with its required methods only.
#[derive(Debug)]
struct Custom;

mod paths {
    use dolomedes::{
        EXTRACTION_THREAD,
        cli::{main, time::time},
        clock::Clock,
        config::{file::read, options::MergeDefaults, resolve::USER_AGENT},
        crawl::commit::{Pipeline, recovery},
        extract::{
            char_ref, charset::decode, content_type::ContentType, element, links::scan, refresh,
            resolve::resolve_one, robots_meta::MetaRobots, srcset, tokenizer::Syntax,
        },
        middleware::Chain,
        politeness::retry_after,
        record::blake3_digest,
        robots::{rules::RobotsRules, verdict::RobotsVerdict},
        rules::{RuleSet, xpath::Node},
        seeds::SeedReader,
        sink::{Delivery, JsonLines, Warc},
        sitemap::SitemapLimits,
        totals::Totals,
        trap::suspect,
        url::{canonical::canonicalize, fingerprint::fingerprint, host_key::host_key, scope::Scope},
    };
}

mod deprecated_names {
    use dolomedes::{
        config::options::OrElseFrom,
        crawl::{AfterResult, WeightNews, Window, WindowLimits, Work},
        politeness::{HostPace, PaceRules},
        sink::Marks,
        trap::{HostTraps, Suspicion},
    };
    use dolomedes_netproto::{
        peer::{Answering, Answers},
        wire::Told,
    };
    use dolomedes_raft::{
        cluster::{Seat, SeatError, SecretKeeper, plan::MOST_VOTERS},
        command::{Life, MoreOf, NodeWish, Pace, RecallFrom, SweepPlace},
        group::{
            GroupTimes, Hold, Initiative, LONGEST_HOLD,
            pieces::{PIECE_BYTES, Place},
        },
        machine::limits::{
            NOTE_BYTES, ONCE_BYTES, ONCE_WINDOW, RECALL_MESSAGES, RECALL_VISITS, SWEEP_PLACE_BYTES,
        },
    };
    use dolomedes_storage::{floor::Floor, rocks::Work as WriteWork};

    fn methods(window: &mut Window, delivery: &mut dolomedes::sink::Delivery, scope: &dolomedes::url::Scope) {
        let _: Option<WeightNews> = window.take_news();
        let _: dolomedes::sink::Result<()> = delivery.judge(1, true);
        let _: dolomedes::url::Verdict = scope.judge(super::any());
        let _ = dolomedes::robots::RobotsVerdict::judge;
    }
}

mod config {
    use dolomedes::{
        config::{
            CrawlOptions, HttpChoice, JobOptions, NetworkOptions, PolitenessBy, SecretPem, Switch, file,
            options::{MergeDefaults, StaticName},
            resolve::{self, CrawlConfig, ExtractConfig, JobSpec, NetworkConfig, OutputConfig, RunConfig},
        },
        middleware::Chain,
        politeness::RejectionRules,
        rules::ContentFormat,
        sink::SinkConfig,
        url::ScopeKind,
    };
    use dolomedes_netproto::fetch::TransportOptions;
    use ipnet::IpNet;
    use serde_json::Value;
    use url::Url;

    use super::*;

    structs! {
        CrawlOptions {
            urls: Vec<String>, data_dir: Option<PathBuf>, out: Option<PathBuf>, seeds: Option<PathBuf>,
            fresh: bool, retry_failed: bool, refresh: bool, job: JobOptions, json: bool, quiet: bool,
            hosts: bool, config: Option<PathBuf>,
        }
        JobOptions {
            warc: bool, warc_size: Option<u64>, sink: Vec<String>, spool_size: Option<u64>,
            rules: Option<PathBuf>, rules_text: Option<String>, content: Option<ContentFormat>,
            main_content: bool, delay: Option<u64>, per_host: Option<u32>,
            politeness_by: Option<PolitenessBy>, concurrency: Option<u32>, ignore_robots: bool,
            max_crawl_delay: Option<u64>, breaker_threshold: Option<u32>, breaker_cooldown: Option<u64>,
            breaker_probes: Option<u32>, scope: Option<ScopeKind>, include: Vec<String>, exclude: Vec<String>,
            assets: bool, no_sitemaps: bool, keep_tracking: bool, sort_query: bool, traps: Option<Switch>,
            every: Option<u64>, max_pages: Option<u64>, max_depth: Option<u32>, max_bytes: Option<u64>,
            max_pages_per_host: Option<u64>, max_bytes_per_host: Option<u64>, max_attempts: Option<u32>,
            retry_delay: Option<u64>, network: NetworkOptions,
        }
        NetworkOptions {
            user_agent: Option<String>, allow_net: Vec<IpNet>, ca_file: Option<PathBuf>,
            proxy: Option<String>, resolve: Vec<StaticName>, http: Option<HttpChoice>, early_data: bool,
            tls_profile: Option<String>, client_cert: Option<PathBuf>, client_key: Option<PathBuf>,
            client_pem: Option<SecretPem>, header: Vec<String>, credentials_host: Vec<String>,
            send_traceparent: bool, middleware: Vec<Value>, dns_timeout: Option<u64>,
            connect_timeout: Option<u64>, tls_timeout: Option<u64>, first_byte_timeout: Option<u64>,
            idle_timeout: Option<u64>, total_timeout: Option<u64>, min_rate: Option<u64>,
            max_body: Option<u64>,
        }
        StaticName { pattern: String, address: IpAddr }
        CrawlConfig {
            data_dir: PathBuf, fresh: bool, retry_failed: bool, refresh: bool, seed_file: Option<PathBuf>,
            job: JobSpec, run: RunConfig, network: NetworkConfig, extract: ExtractConfig, sinks: SinkConfig,
            output: OutputConfig,
        }
        JobSpec {
            seeds: Vec<String>, scope: ScopeKind, include: Vec<String>, exclude: Vec<String>,
            max_depth: Option<u32>, assets: bool, sitemaps: bool, keep_tracking: bool, sort_query: bool,
            ignore_robots: bool, out: PathBuf, warc: bool, hash_seed: u64,
        }
        RunConfig {
            delay_ms: u64, per_host: u32, concurrency: u32, max_crawl_delay_ms: u64, max_pages: Option<u64>,
            max_bytes: Option<u64>, max_pages_per_host: Option<u64>, max_bytes_per_host: Option<u64>,
            max_attempts: u32, retry_delay_ms: u64, warc_size: u64, traps: bool, every_ms: Option<u64>,
            politeness_by: PolitenessBy, breaker: RejectionRules,
        }
        NetworkConfig {
            user_agent: String, allow_nets: Vec<IpNet>, ca_file: Option<PathBuf>, proxy: Option<Url>,
            resolve: Vec<(String, IpAddr)>, http: HttpChoice, transport: TransportOptions,
            headers: Vec<(String, String)>, credentials_hosts: Vec<String>, send_traceparent: bool,
            middleware: Chain, dns_timeout: Duration, connect_timeout: Duration, tls_timeout: Duration,
            first_byte_timeout: Duration, idle_timeout: Duration, total_timeout: Duration, min_rate: u64,
            max_body: u64,
        }
        OutputConfig { json: bool, quiet: bool, hosts: bool }
    }
    enums! {
        HttpChoice { Auto, Http1, Http2, Http3, Tcp }
        PolitenessBy { Host, Domain, Ip }
        Switch { On, Off }
    }
    enums! {
        ScopeKind { Host, Domain, Prefix, Any }
    }
    enums! {
        ContentFormat { Html, Text, Markdown }
    }

    fn functions(options: CrawlOptions) -> anyhow::Result<()> {
        let options: CrawlOptions = options.or_else_from(file::read(Path::new("crawl.yaml"))?);
        let _: NetworkConfig = resolve::network(&options.job.network)?;
        let _: Url = resolve::seed("example.test")?;
        let seeds: Vec<String> = resolve::seeds(&options.urls)?;
        let job: CrawlConfig = resolve::job(seeds, &options.job, PathBuf::new(), PathBuf::new())?;
        let crawl: CrawlConfig = resolve::resolve(options)?;
        job.job.check_resumable(&crawl.job)
    }

    impl MergeDefaults for Custom {
        fn or_else_from(self, _: Self) -> Self {
            self
        }
    }
}

mod crawl {
    use dolomedes::{
        config::{CrawlOptions, JobOptions, NetworkOptions, resolve::resolve},
        crawl::{BlockedHost, End, Summary, Task, TaskKind, Watch, run},
        middleware::{BoxFuture, Call, Middleware, Next, Reply},
        rules::RuleCounts,
    };
    use dolomedes_tests::{
        cluster::TIMEOUT,
        outcome::Records,
        site::{self, Site},
    };
    use tokio_util::sync::CancellationToken;

    use super::*;

    structs! {
        Summary {
            end: End, pages: u64, ok: u64, failed: u64, redirects: u64, bytes: u64, seconds: f64,
            pages_per_second: f64, urls: u64, queued: u64, dead: u64, errors: BTreeMap<String, u64>,
            skipped: BTreeMap<String, u64>, changes: BTreeMap<&'static str, u64>,
            rules: BTreeMap<String, RuleCounts>, already_finished: bool, out: PathBuf,
        }
        BlockedHost { host: String, until_ms: u64, reason: String }
        Task { url: String, depth: u32, kind: TaskKind, via: Vec<u128>, referrer: Option<String> }
    }
    enums! {
        End { Finished, BudgetReached, Stopped }
        TaskKind { Page, Sitemap { nesting: u8 } }
    }

    /// Remembers that it was called.
    struct Witness(Arc<std::sync::OnceLock<()>>);

    impl Middleware for Witness {
        fn handle<'a>(&'a self, call: Call<'a>, next: Next<'a>) -> BoxFuture<'a, Reply> {
            self.0.get_or_init(|| ());
            next.run(call)
        }
    }

    #[test]
    fn a_program_of_the_release_crawls_with_its_own_middleware() {
        let (site, dir) = (Site::start(), tempfile::tempdir().unwrap());
        site.host("a.test", |request: &site::Request| match request.path_only() {
            "/robots.txt" => site::Reply::not_found(),
            _ => site::Reply::page("page", ["/1", "/2"]),
        });
        let network = NetworkOptions {
            allow_net: vec!["127.0.0.0/8".parse().unwrap()],
            resolve: vec!["*.test=127.0.0.1".parse().unwrap()],
            ..NetworkOptions::default()
        };
        let mut config = resolve(CrawlOptions {
            urls: vec![site.url("a.test", "/")],
            data_dir: Some(dir.path().join("data")),
            out: Some(dir.path().join("out")),
            job: JobOptions { delay: Some(0), no_sitemaps: true, network, ..JobOptions::default() },
            ..CrawlOptions::default()
        })
        .unwrap();
        // Changes to the resolved configuration must reach the crawl too.
        let called = Arc::default();
        config.network.middleware.push(Witness(Arc::clone(&called)));
        config.network.user_agent = "released".to_owned();

        let crawl = Box::pin(run(config, Arc::new(Watch::default()), CancellationToken::new()));
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let summary: Summary =
            runtime.block_on(async { tokio::time::timeout(TIMEOUT, crawl).await }).unwrap().unwrap();
        assert_eq!((summary.end, summary.pages), (End::Finished, 3));
        assert_eq!(Records::read(&summary.out).unwrap().checked().len(), 3);
        assert!(called.get().is_some());
        assert!(site.log().all().iter().all(|seen| seen.user_agent == "released"));
    }
}

mod output {
    use dolomedes::{
        record::{Envelope, Exchange, LinkCounts, PageRecord, RobotsFlags, Timings, Truncated, Word},
        sink::{DeliveryOptions, Sink, SinkError, SinkStatus},
        totals::Class,
    };
    use dolomedes_raft::command::{Consumer, LeaseRef, MessageId, Outcome, PolitenessUpdate, QueueId};
    use dolomedes_storage::Error;

    use super::*;

    structs! {
        Envelope {
            queue: QueueId, consumer: Consumer, lease: LeaseRef, message: MessageId, attempt: u32,
            class: Class, outcome: Outcome, pace: Option<PolitenessUpdate>, line: Bytes,
            exchange: Option<Exchange>,
        }
        Exchange {
            url: String, fetched_at_ms: u64, took_ms: u64, remote_ip: Option<IpAddr>, protocols: Vec<String>,
            request_head: Bytes, response_head: Bytes, body: Bytes, truncated: Option<Truncated>,
            decoded_digest: Option<String>, via: Option<String>, depth: u32,
        }
        PageRecord {
            url: String, status: Option<u16>, outcome: Word, error: Option<Word>, attempt: u32, depth: u32,
            hops: u32, title: Option<String>, content_type: Option<String>, charset: Option<String>,
            lang: Option<String>, canonical: Option<String>, protocol: Option<Word>, digest: Option<String>,
            redirect_to: Option<String>, bytes_wire: u64, bytes_decoded: u64, truncated: bool,
            cap: Option<Word>, timings: Timings, links: LinkCounts, robots: RobotsFlags, etag: Option<String>,
            last_modified: Option<String>, notes: Vec<String>, referrer: Option<String>,
            remote_addr: Option<String>, fetched_at: String, job: String, trace_id: String,
        }
        Timings {
            dns: Option<f64>, connect: Option<f64>, tls: Option<f64>, first_byte: Option<f64>,
            total: Option<f64>,
        }
        LinkCounts { found: u32, followed: u32, nofollow: u32, out_of_scope: u32, trap: u32 }
        RobotsFlags { noindex: bool, nofollow: bool, noarchive: bool }
    }
    enums! {
        Truncated { Length, Time, Disconnect, Unspecified }
    }
    enums! {
        Class { Ok, ErrorStatus, Redirect, Failed, Refused, Sitemap }
    }
    structs! {
        SinkStatus { name: String, lag: u64, rejected: u64, error: Option<String> }
        DeliveryOptions { sync_after: Duration, sync_bytes: u64 }
    }
    enums! {
        SinkError {
            Storage(Error), Foreign { path: PathBuf },
            Missing { path: PathBuf, delivered: u64, written_to: PathBuf },
            Shortened { path: PathBuf, found: u64, expected: u64 }, Changed { path: PathBuf, expected: u64 },
            Gap { waiting: u64, ahead: u64 }, Stopped,
        }
    }

    implement! {
        Sink {
            fn name(&Self) -> &'static str;
            fn delivered_upto(&Self) -> u64;
            fn write(&mut Self, u64, &Envelope) -> Result<u64, SinkError>;
            fn sync(&mut Self, u64) -> Result<(), SinkError>;
        }
    }
}

mod raft {
    use dolomedes_raft::{cluster::SecretStore, command::*};

    use super::{Bytes, Custom, any};

    structs! {
        Entry { stamp: u64, commands: Vec<Command> }
        QueueConfig {
            max_attempts: u32, max_lost: u32, capacity: u64, key_delay_ms: u64, key_concurrency: u64,
            retention_ms: u64, unit_budget: Option<u64>, byte_budget: Option<u64>,
            key_unit_budget: Option<u64>, key_byte_budget: Option<u64>, finishes: bool,
        }
        NewMessage { key: Bytes, priority: u8, delay_ms: u64, fingerprint: Option<u128>, payload: Bytes }
        Completion {
            lease: LeaseRef, results: Vec<MessageResult>, pace: Option<PolitenessUpdate>, release: bool,
        }
        Claimed { grants: Vec<Grant>, state: QueueState, next_due_ms: Option<u64> }
        Grant {
            lease: LeaseRef, ttl_ms: u64, hold_ms: u64, delay_ms: u64, note: Option<Bytes>,
            messages: Vec<Message>, ready_left: u64,
        }
        Counters {
            accepted: u64, duplicates: u64, ready: u64, delayed: u64, leased: u64, done: u64, dead: u64,
            retries: u64, lost: u64, units: u64, bytes: u64, keys: u64, purged: u64,
        }
    }
    enums! {
        Command {
            CreateQueue { name: String, config: QueueConfig, spec: Bytes },
            ConfigureQueue { queue: QueueId, config: QueueConfig, spec: Option<Bytes> },
            SetQueueState { queue: QueueId, state: QueueState }, DropQueue { queue: QueueId },
            Put { queue: QueueId, messages: Vec<NewMessage> },
            Claim {
                queue: QueueId, consumer: Consumer, keys: u32, per_key: u32, more: Vec<LeaseRefill>,
                ttl_ms: u64,
            },
            Renew { queue: QueueId, consumer: Consumer, leases: Vec<LeaseRef>, ttl_ms: u64 },
            Complete { queue: QueueId, consumer: Consumer, completions: Vec<Completion>, released_upto: u64 },
            Attach { node: u64 },
            Redrive { queue: QueueId, key: Option<Bytes>, reason: Option<String>, limit: u32 },
            SetCheckpoint {
                name: String, expect: Option<u64>, value: Option<Bytes>, keep: u32, guard: Option<Guard>,
            },
            Tick,
            Replay {
                queue: QueueId, key: Option<Bytes>, from: MessageId, within_ms: Option<u64>,
                after: Option<SweepCursor>, limit: u32,
            },
            Purge {
                queue: QueueId, from: PurgeFrom, key: Option<Bytes>, after: Option<SweepCursor>, limit: u32,
            },
            Recall { queue: QueueId, worker: u64, from: RequeueFrom, limit: u32 },
            Delivered { consumer: Consumer, upto: u64 }, OpenSession { ttl_ms: u64 },
            KeepAlive { sessions: Vec<SessionId> }, CloseSession { session: SessionId },
            Acquire { lock: String, session: SessionId, wait: bool },
            Release { lock: String, session: SessionId, fence: Option<Fence> },
            Txn { compare: Vec<Compare>, ops: Vec<RegistryOp> }, ConfigureFeed { retention: Retention },
            OpenClient { client: ClientId }, Once { client: ClientId, sequence: u64, command: Box<Command> },
            Bootstrap { cluster: u128, groups: u32, first: FirstNode, access: Option<TokenHash> },
            EnrolNode { uuid: u128, address: String, version: String, token: Option<TokenHash> },
            SetNode {
                node: NodeId, address: Option<String>, version: Option<String>, wish: Option<DesiredState>,
                life: Option<Incarnation>,
            },
            RemoveNode { node: NodeId },
            MakeToken {
                hash: TokenHash, kind: TokenKind, label: String, ttl_ms: Option<u64>, uses: Option<u32>,
            },
            RevokeToken { hash: TokenHash }, ForgetKeys { queue: QueueId, keys: Vec<Bytes> },
            ClaimBounded {
                queue: QueueId, consumer: Consumer, keys: u32, per_key: u32, ttl_ms: u64, bytes: u32,
            },
            SetVoters { group: u32, nodes: Vec<NodeId> },
        }
        Reply {
            Done, Queue { queue: QueueId, created: bool }, Put(Vec<PutStatus>), Claimed(Claimed),
            Renewed(Vec<bool>), Completed(Vec<CompletionVerdict>), Attached(Attached), Redriven(u64),
            Replayed { moved: u64, next: Option<SweepCursor> },
            Purged { moved: u64, next: Option<SweepCursor> },
            Recalled { moved: u64, next: Option<RequeueFrom> }, Checkpoint { written: bool, version: u64 },
            Ticked { next_due_ms: Option<u64> }, Session(SessionId), Kept(Vec<bool>), Acquired(Acquired),
            Released(bool), Txn(TxnReply), Bootstrapped(Bootstrapped), Enrolled(Enrolled), Refused(Refusal),
        }
        Refusal {
            NoQueue(QueueId), StaleConsumer { node: u64, epoch: u64 },
            SequenceGap { judged_upto: u64, sequence: u64 }, Invalid(String), NoSession(SessionId),
            Full(String), StaleFence(Guard), NoClient(ClientId),
            Forgotten { client: ClientId, sequence: u64, upto: u64 }, OtherCluster(u128), NoCluster,
            NodeRemoved(NodeId), OlderDisk(NodeId), NoNode(NodeId), BadToken,
        }
        Outcome {
            Done { units: u32, bytes: u64 }, Retry { after_ms: u64, reason: String, free: bool },
            Dead { reason: String, units: u32, bytes: u64 },
        }
        QueueState { Running, Paused, Cancelled, Finished, BudgetReached }
        PutStatus { Accepted, Duplicate, Full, Invalid }
    }

    implement! {
        SecretStore {
            fn secret(&Self) -> Option<Bytes>;
            fn keep(&Self, &[u8]) -> Result<(), String>;
        }
    }
}

mod storage {
    use std::io;

    use dolomedes_storage::{
        Error, Result,
        conformance::Subject,
        engine::{Batch, Durability, Engine, Family, Reader, Visit},
        spool::{SegmentFile, SpoolOptions},
    };

    use super::*;

    structs! {
        SpoolOptions { segment_bytes: u64, max_bytes: u64, buffer_bytes: usize }
    }
    enums! {
        Family { Log, Meta, State, Seen }
        Durability { Buffered, Synced }
    }

    implement! {
        Reader {
            fn get(&Self, Family, &[u8]) -> Result<Option<Vec<u8>>>;
            fn get_many(&Self, Family, &[&[u8]]) -> Result<Vec<Option<Vec<u8>>>>;
            fn scan(&Self, Family, &[u8], &[u8], Visit<'_>) -> Result<()>;
            fn scan_back(&Self, Family, &[u8], &[u8], Visit<'_>) -> Result<()>;
        }
        Engine {
            fn write(&Self, Batch, Durability) -> Result<()>;
            fn sync(&Self) -> Result<()>;
            fn snapshot(&Self) -> Box<dyn Reader + '_>;
            fn checkpoint(&Self, &Path) -> Result<()>;
            fn open_checkpoint(&Self, &Path) -> Result<Box<dyn Reader>>;
            fn ingest(&Self, Family, &mut dyn Iterator<Item = (Vec<u8>, Vec<u8>)>) -> Result<()>;
            fn approximate_size(&Self, Family, &[u8], &[u8]) -> Result<u64>;
        }
        SegmentFile {
            fn append(&mut Self, &[u8]) -> io::Result<()>;
            fn sync(&mut Self) -> io::Result<()>;
        }
        Subject {
            fn open(&mut Self) -> Result<Box<dyn Engine>>;
            fn crash(&mut Self, Box<dyn Engine>) -> Result<Box<dyn Engine>>;
            fn checkpoint_dir(&mut Self) -> PathBuf;
        }
    }
}

mod network {
    use dolomedes_netproto::{
        fetch::{Resolve, Resolving},
        peer::{Handler, Lane, Membership, PeerError, PeerStream, Pending, Transport},
    };

    use super::*;

    implement! {
        Resolve { fn resolve(&Self, &str) -> Resolving; }
        Membership { fn admits(&Self, u64) -> Result<(), String>; }
        Transport {
            fn call(&Self, u64, Lane, Bytes, Duration) -> Pending<Result<Bytes, PeerError>>;
            fn is_gone(&Self, u64) -> Pending<bool>;
            fn open(&Self, u64, Bytes) -> Pending<Result<PeerStream, PeerError>>;
        }
        Handler {
            fn call(&Self, u64, Lane, Bytes) -> Pending<Result<Bytes, String>>;
            fn accept(&Self, u64, Bytes, PeerStream) -> Result<(), String>;
        }
    }
}

mod grpc {
    use dolomedes_netproto::wire::v1::*;
    use tonic::{Request, Response, Status, Streaming};

    use super::{Bytes, Custom, any};

    type Replies<T> = tokio_stream::Empty<std::result::Result<T, Status>>;

    /// Implements each server trait. `as` names the associated type of a reply stream.
    macro_rules! services {
        ($($module:ident::$service:ident {
            $($method:ident($request:ty) -> $reply:ty $(as $stream:ident)?),* $(,)?
        })*) => {$(
            #[tonic::async_trait]
            impl $module::$service for Custom {$(
                $(type $stream = $reply;)?
                async fn $method(&self, _: Request<$request>) -> std::result::Result<Response<$reply>, Status> {
                    any()
                }
            )*}
        )*};
    }

    services! {
        checkpoints_server::Checkpoints {
            set_checkpoint(SetCheckpointRequest) -> SetCheckpointReply,
            get_checkpoint(GetCheckpointRequest) -> GetCheckpointReply,
            checkpoint_history(CheckpointHistoryRequest) -> CheckpointHistoryReply,
            watch_checkpoints(WatchCheckpointsRequest) -> Replies<WatchCheckpointsReply> as WatchCheckpointsStream,
        }
        cluster_server::Cluster {
            status(StatusRequest) -> StatusReply, enrol(EnrolRequest) -> EnrolReply,
            remove_node(RemoveNodeRequest) -> RemoveNodeReply, drain_node(DrainNodeRequest) -> DrainNodeReply,
            transfer_leader(TransferLeaderRequest) -> TransferLeaderReply,
            create_token(CreateTokenRequest) -> CreateTokenReply,
            create_role_token(CreateRoleTokenRequest) -> CreateTokenReply,
            list_tokens(ListTokensRequest) -> ListTokensReply,
            revoke_token(RevokeTokenRequest) -> RevokeTokenReply,
        }
        jobs_server::Jobs {
            submit_job(SubmitJobRequest) -> SubmitJobReply, add_seeds(AddSeedsRequest) -> AddSeedsReply,
            list_jobs(ListJobsRequest) -> ListJobsReply, show_job(ShowJobRequest) -> Job,
            set_job_state(SetJobStateRequest) -> SetJobStateReply, update_job(UpdateJobRequest) -> Job,
            delete_job(DeleteJobRequest) -> DeleteJobReply, job_on_node(JobOnNodeRequest) -> JobOnNodeReply,
            export(ExportRequest) -> Replies<ExportChunk> as ExportStream,
        }
        locks_server::Locks {
            open_session(OpenSessionRequest) -> OpenSessionReply,
            keep_alive(KeepAliveRequest) -> KeepAliveReply,
            close_session(CloseSessionRequest) -> CloseSessionReply, acquire(AcquireRequest) -> AcquireReply,
            release(ReleaseRequest) -> ReleaseReply, describe_lock(DescribeLockRequest) -> LockDescription,
        }
        monitor_server::Monitor {
            health(HealthRequest) -> HealthReply, job_activity(JobActivityRequest) -> JobActivityReply,
        }
        queues_server::Queues {
            create_queue(CreateQueueRequest) -> CreateQueueReply,
            configure_queue(ConfigureQueueRequest) -> ConfigureQueueReply,
            describe_queue(DescribeQueueRequest) -> QueueDescription,
            list_queues(ListQueuesRequest) -> ListQueuesReply,
            list_queues_page(ListQueuesPageRequest) -> ListQueuesPageReply,
            set_queue_state(SetQueueStateRequest) -> SetQueueStateReply,
            drop_queue(DropQueueRequest) -> DropQueueReply, put(PutRequest) -> PutReply,
            attach(AttachRequest) -> AttachReply, claim(ClaimRequest) -> ClaimReply,
            renew(RenewRequest) -> RenewReply, complete(CompleteRequest) -> CompleteReply,
            put_stream(Streaming<PutRequest>) -> Replies<PutReply> as PutStreamStream,
            consume(Streaming<ConsumeRequest>) -> Replies<ConsumeReply> as ConsumeStream,
            pending(PendingRequest) -> PendingReply, dead(DeadRequest) -> DeadReply,
            redrive(RedriveRequest) -> RedriveReply, replay(ReplayRequest) -> ReplayReply,
            purge(PurgeRequest) -> PurgeReply,
        }
        registry_server::Registry {
            txn(TxnRequest) -> TxnReply, get(GetRequest) -> GetReply, list(ListRequest) -> ListReply,
            watch(WatchRequest) -> Replies<WatchReply> as WatchStream,
        }
        scaling_server::Scaling {
            get_demand(GetDemandRequest) -> Demand, get_node_load(GetNodeLoadRequest) -> NodeLoad,
        }
        snapshots_server::Snapshots {
            take(TakeRequest) -> Replies<SnapshotPart> as TakeStream,
            take_local(TakeRequest) -> Replies<SnapshotPart> as TakeLocalStream,
        }
    }
    structs! {
        SubmitJobRequest { name: String, seeds: Vec<String>, options: String, ca: String }
        AddSeedsRequest { name: String, seeds: Vec<String>, definition: Option<JobDefinition> }
        Job {
            name: String, state: i32, budget_reached: bool, counts: Option<JobCounts>, group: u32,
            seeds: Vec<String>, options: String, open_breakers: Vec<OpenBreaker>,
        }
        JobCounts {
            urls: u64, ready: u64, delayed: u64, leased: u64, done: u64, dead: u64, pages: u64, bytes: u64,
            retries: u64, lost: u64, hosts: u64, hosts_leased: u64,
        }
        JobOnNodeReply {
            working: bool, in_flight: u64, hosts: u64, pages: u64, trouble: String, log: Vec<LogLine>,
            limit: u64, weight: f64, stuck: bool, sinks: Vec<SinkStatus>, delivered: bool,
        }
        StatusReply {
            cluster: String, nodes: Vec<Node>, groups: Vec<Group>, answered_by: u64, cluster_version: u32,
        }
        Node { id: u64, address: String, role: i32, version: String, silent_ms: u64, draining: bool }
        Group {
            group: u32, leader: u64, term: u64, last_index: u64, applied_index: u64, members: Vec<Member>,
            changing: bool,
        }
        EnrolRequest {
            uuid: Bytes, address: String, version: String, token: String, public_key: Bytes, proof: Bytes,
        }
        QueueRules {
            max_attempts: u32, capacity: u64, retry_ms: u64, key_delay_ms: u64, retention_ms: u64,
            key_concurrency: u64,
        }
        QueueDescription { name: String, rules: Option<QueueRules>, state: i32, counts: Option<QueueCounts> }
        QueueCounts {
            accepted: u64, ready: u64, delayed: u64, leased: u64, done: u64, dead: u64, duplicates: u64,
            purged: u64,
        }
        NewMessage { key: Bytes, payload: Bytes, priority: Option<u32>, delay_ms: u64, dedup_id: Bytes }
        PutRequest { queue: String, messages: Vec<NewMessage>, operation: Option<OperationId> }
        ClaimRequest {
            queue: String, consumer: Option<Consumer>, keys: u32, per_key: u32, lease_ms: u64, wait_ms: u64,
        }
        Message { id: Option<MessageId>, attempt: u32, priority: u32, payload: Bytes, traceparent: String }
    }
    enums! {
        JobState { Unspecified, Running, Paused, Finished, Cancelled, Failed }
        Role { Unspecified, Voter, Learner, Worker }
        AccessRole { Unspecified, Read, Write, Admin }
    }
}
