//! The crawler as a library, and its command line.
//!
//! This crate is the public API of the internal crates under `node/`. It re-exports each item by name, so that nothing
//! becomes public by accident. Released types are frozen; see `docs/upgrading.md`.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

pub mod cli;
mod compat;
mod descriptors;
mod frozen;

pub use dolomedes_rules::EXTRACTION_THREAD;

/// The options of a crawl and their validated form.
pub mod config {
    pub use dolomedes_options::SecretPem;

    pub use self::{
        options::{CrawlOptions, HttpChoice, JobOptions, NetworkOptions, PolitenessBy, Switch},
        resolve::{CrawlConfig, JobSpec},
    };

    /// The TOML options file.
    pub mod file {
        pub use dolomedes_options::file::check_job_keys;

        pub use crate::frozen::read;
    }

    /// Flags and file keys, before validation.
    pub mod options {
        pub use dolomedes_options::options::{HttpChoice, MergeDefaults, PolitenessBy, StaticName, Switch};

        pub use crate::{
            compat::OrElseFrom,
            frozen::options::{CrawlOptions, JobOptions, NetworkOptions},
        };
    }

    /// Applies defaults and validates options.
    pub mod resolve {
        pub use dolomedes_crawl::config::{
            ExtractConfig, USER_AGENT,
            resolve::{seed, seeds},
        };

        pub use crate::frozen::{
            config::{CrawlConfig, JobSpec, NetworkConfig, OutputConfig, RunConfig},
            job, network, resolve,
        };
    }
}

/// A monotonic clock in Unix milliseconds.
pub mod clock {
    pub use dolomedes_options::clock::Clock;
}

/// Runs a crawl in this process.
pub mod crawl {
    #[allow(deprecated, reason = "released names")]
    pub use dolomedes_crawl::compat::{AfterResult, WeightNews, Window, WindowLimits, Work};
    pub use dolomedes_crawl::crawl::{
        BlockedHost, ClaimPlan, End, HostId, HostScheduler, LEASE_TTL_MS, LeaseUpdate, LeasedTask, Returned,
        SchedulerLimits, Start, Stats, Summary, Task, TaskKind, Watch, WeightChange,
    };

    pub use crate::frozen::run;

    /// The commit pipeline, for simulators.
    #[doc(hidden)]
    pub mod commit {
        pub use dolomedes_crawl::stages::s7_commit::{
            CommittedBatch, Effect, Finished, Pipeline, Recorded, ReplyError, SpoolRecord,
        };

        /// Recovery of the spool.
        pub mod recovery {
            pub use dolomedes_crawl::stages::s7_commit::recovery::{
                TruncatedSpool, resubmissions, undecided, verdicts,
            };
        }
    }
}

/// Finds a body's type, charset, links and robots directives.
pub mod extract {
    pub use dolomedes_document::scan::{
        CharsetHints, CharsetSource, ContentType, Decoded, DocumentKind, Link, LinkKind, MetaRobots,
        PageScan, Rel, ResolvedLink, ResolvedLinks, ScanOptions, Syntax, decode, resolve::resolve,
        resolve_one, scan,
    };

    /// Character references.
    pub mod char_ref {
        pub use dolomedes_document::scan::char_ref::{Context, decode};
    }

    /// Charset detection.
    pub mod charset {
        pub use dolomedes_document::scan::charset::{
            CharsetHints, CharsetSource, Decoded, GUESS_BYTES, decode,
        };
    }

    /// Media types.
    pub mod content_type {
        pub use dolomedes_document::scan::content_type::{ContentType, DocumentKind, SNIFF_BYTES};
    }

    /// Element names.
    pub mod element {
        pub use dolomedes_document::scan::element::{Element, ElementSet};
    }

    /// The link scanner.
    pub mod links {
        pub use dolomedes_document::scan::links::{
            Capped, Link, LinkKind, MAX_LINKS, MAX_TITLE, MAX_VALUE, PageScan, Refresh, Rel, ScanOptions,
            scan,
        };
    }

    /// The `Refresh` header and meta tag.
    pub mod refresh {
        pub use dolomedes_document::scan::refresh::parse;
    }

    /// Makes links absolute.
    pub mod resolve {
        pub use dolomedes_document::scan::resolve::{
            MAX_URL, ResolveCounts, ResolvedLink, ResolvedLinks, base_of, resolve, resolve_one,
        };
    }

    /// Meta robots directives.
    pub mod robots_meta {
        pub use dolomedes_document::scan::robots_meta::MetaRobots;
    }

    /// The `srcset` attribute.
    pub mod srcset {
        pub use dolomedes_document::scan::srcset::urls;
    }

    /// The HTML tokenizer.
    pub mod tokenizer {
        pub use dolomedes_document::scan::tokenizer::{Attribute, MAX_ATTRIBUTES, Syntax, Tag, Tokenizer};
    }
}

/// The chain that every request passes through.
///
/// ```
/// use dolomedes::middleware::{BoxFuture, Call, Middleware, Next, Reply};
///
/// struct Sign;
///
/// impl Middleware for Sign {
///     fn handle<'a>(&'a self, mut call: Call<'a>, next: Next<'a>) -> BoxFuture<'a, Reply> {
///         let length = call.request.url.as_str().len();
///         call.request.headers.insert("x-url-length", length.into());
///         next.run(call)
///     }
/// }
///
/// fn install(config: &mut dolomedes::config::CrawlConfig) {
///     config.network.middleware.push(Sign);
/// }
/// ```
pub mod middleware {
    pub use dolomedes_crawl::middleware::{BoxFuture, Call, Chain, Middleware, Next, Reply};
}

/// Per-host rate limiting.
pub mod politeness {
    #[allow(deprecated, reason = "released names")]
    pub use dolomedes_crawl::compat::{HostPace, PaceRules};
    pub use dolomedes_crawl::politeness::{
        BreakerState, FetchResult, HostThrottle, PolitenessRules, RejectionRules, retry_after,
    };
}

/// The output of a crawl for one URL.
pub mod record {
    pub use dolomedes_options::clock::rfc3339_ms;
    pub use dolomedes_sink::record::{
        Envelope, Exchange, LinkCounts, PageRecord, RobotsFlags, Timings, Truncated, Word, blake3_digest,
        millis,
    };
}

/// robots.txt (RFC 9309).
pub mod robots {
    pub use dolomedes_crawl::robots::{
        BYTE_LIMIT, MAX_REDIRECTS, RobotsAnswer, RobotsPolicy, RobotsRules, RobotsVerdict, VerdictKind,
        product_token,
    };

    /// Parsing and matching.
    pub mod rules {
        pub use dolomedes_crawl::robots::rules::{
            BYTE_LIMIT, MAX_CRAWL_DELAY, MAX_SITEMAPS, RobotsRules, product_token,
        };
    }

    /// The cached result of fetching robots.txt.
    pub mod verdict {
        pub use dolomedes_crawl::robots::verdict::{
            MAX_ENCODED_BYTES, MAX_REDIRECTS, RobotsAnswer, RobotsPolicy, RobotsVerdict, VerdictKind,
        };
    }
}

/// Extraction rules: CSS, XPath and JSONPath.
pub mod rules {
    pub use dolomedes_rules::{
        Content, ContentFormat, Data, Extraction, FieldError, Follow, Item, Page, RuleCounts, RuleError,
        RuleSet, extract,
    };

    /// XPath 1.0.
    pub mod xpath {
        pub use dolomedes_rules::xpath::{Document, Node, Value, XPath, XPathError};
    }
}

/// Seed files.
pub mod seeds {
    pub use dolomedes_crawl::seeds::{BadLine, SeedLine, SeedReader, message};
}

/// Delivery of records to files.
pub mod sink {
    #[allow(deprecated, reason = "released names")]
    pub use dolomedes_sink::compat::Marks;
    pub use dolomedes_sink::sink::{
        CommittedOffsets, Delivery, DeliveryHandle, DeliveryOptions, JsonLines, Result, Sink, SinkConfig,
        SinkError, SinkStatus, Warc, WarcOptions, merge_indexes, request_head, response_head,
    };
}

/// Sitemaps and feeds.
pub mod sitemap {
    pub use dolomedes_document::sitemap::{
        MAX_DEPTH, SitemapCap, SitemapEntry, SitemapFormat, SitemapLimits, SitemapReport, read,
    };
}

/// Record counts by class.
pub mod totals {
    pub use dolomedes_sink::totals::{Class, Totals};
}

/// Detection of endless URL spaces.
pub mod trap {
    #[allow(deprecated, reason = "released names")]
    pub use dolomedes_document::compat::{HostTraps, Suspicion};
    pub use dolomedes_document::trap::{SuspectedTrap, TrapKind, TrapRules, suspect};
}

/// Canonical form, fingerprint, host key and scope.
pub mod url {
    pub use dolomedes_document::url::{
        CanonicalError, CanonicalRules, OutReason, Scope, ScopeError, ScopeKind, Verdict, canonicalize,
        fingerprint::fingerprint, host_key::host_key, registrable_domain,
    };

    /// The canonical form.
    pub mod canonical {
        pub use dolomedes_document::url::canonical::{
            CanonicalError, CanonicalRules, canonicalize, join, parse,
        };
    }

    /// A URL's hash.
    pub mod fingerprint {
        pub use dolomedes_document::url::fingerprint::fingerprint;
    }

    /// A URL's queue key.
    pub mod host_key {
        pub use dolomedes_document::url::host_key::{host_key, registrable_domain};
    }

    /// Which URLs a crawl follows.
    pub mod scope {
        pub use dolomedes_document::url::scope::{
            MAX_PATTERNS, OutReason, Scope, ScopeError, ScopeKind, Verdict,
        };
    }
}
