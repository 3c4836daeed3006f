"""The options of `dolomedes crawl` as keywords.

Generated from the command's flags. Update with: UPDATE_DOCS=1 tests/run -E 'test(python_options)'
"""

from collections.abc import Mapping, Sequence
from datetime import timedelta
from os import PathLike
from typing import Any, Literal, TypedDict

Duration = str | timedelta | Literal[0]
Path = str | PathLike[str]


class SharedOptions(TypedDict, total=False):
    warc: bool
    """Also write WARC 1.1 files with an index to OUT/warc; add --assets for the images, styles and scripts that a replay needs."""
    skipped: bool
    """Also write every link that is not followed, with its reason and referrer, to OUT/skipped.jsonl."""
    warc_size: int | str
    """Start a new WARC file at this size, rounded up to whole MiB; a bare number is MiB [default: 1GiB]."""
    sink: str | Sequence[str]
    """Also deliver records and items to parquet, csv, - (standard output; not for a job), clickhouse://HOST/DATABASE, postgres://HOST/DATABASE or s3://BUCKET/PREFIX (repeatable)."""
    spool_size: int | str
    """Disk space for records not yet delivered to every sink; fetching pauses when it is full [default: 1GiB]."""
    extract: Literal["article", "event", "job", "product", "recipe", "auto"]
    """Extract an item of this kind from each page that is one, without rules; `auto` takes any kind."""
    rules: Path
    """Extract items into OUT/items.jsonl with this YAML rule file; `crawl` reloads it when it changes."""
    rules_text: str | Mapping[str, Any]
    """The text of a rule file, used if --rules is not given."""
    arg: str | Sequence[str] | Mapping[str, object]
    """Set one of the `args` of the rules (repeatable)."""
    content: Literal["html", "text", "markdown"]
    """Add each page's content to its record."""
    main_content: bool
    """Keep only the main content, without navigation; implies --content text unless a format is given."""
    metadata: bool
    """Add each page's description, author, dates, image, OpenGraph, JSON-LD and detected language to its record."""
    delay: Duration
    """Delay between requests to a host, such as 500ms or 2s; a bare number is milliseconds [default: 1s]."""
    per_host: int
    """Maximum concurrent requests per host [default: 1]."""
    politeness_by: Literal["host", "domain", "ip"]
    """Also apply --delay and --per-host per registered domain or IP address; enforced per node and job [default: host]."""
    concurrency: int
    """Maximum concurrent requests per node [default: automatic, with at most 64 per address or proxy]."""
    ignore_robots: bool
    """Ignore the rules of robots.txt, meta robots and nofollow; use only on your own sites."""
    purpose: Literal["search", "ai-input", "ai-train", "tdm"] | Sequence[Literal["search", "ai-input", "ai-train", "tdm"]]
    """Withhold the pages whose site has reserved them against this use (repeatable)."""
    max_crawl_delay: Duration
    """Upper limit for a Crawl-delay in robots.txt [default: 1m]."""
    breaker_threshold: int
    """Open a host's circuit breaker after this many 403 or 429 responses in a row and a rejected probe; 0 disables it, and the checks for ban notices [default: 10]."""
    breaker_cooldown: Duration
    """Time until an open circuit breaker probes its host again [default: 10m]."""
    breaker_probes: int
    """Fail a host's remaining URLs after this many rejected probes of an open circuit breaker [default: 3]."""
    scope: Literal["host", "domain", "prefix", "any"]
    """Which links to follow, relative to the seeds [default: host]."""
    include: str | Sequence[str]
    """Follow only URLs that match one of these regular expressions (repeatable)."""
    exclude: str | Sequence[str]
    """Skip URLs that match this regular expression (repeatable)."""
    assets: bool
    """Also follow images, style sheets, scripts and media."""
    no_sitemaps: bool
    """Do not read the sitemaps listed in robots.txt."""
    assets_host: str | Sequence[str]
    """Also fetch the --assets, or the downloads of rules, on this host, or on *.DOMAIN (repeatable)."""
    follow_logout: bool
    """Follow logout links even if the crawl has credentials."""
    follow_action: str | Sequence[str]
    """Follow the links that match this regular expression even if they look like actions, such as `/delete`, and the crawl has credentials (repeatable)."""
    safe_link: str | Sequence[str]
    """Follow only the links that match this regular expression, and skip all others as possible actions (repeatable)."""
    keep_tracking: bool
    """Keep session and tracking parameters in URLs."""
    sort_query: bool
    """Ignore the order of query parameters when deduplicating URLs."""
    fold_twins: bool
    """Treat a site with and without www and TLS as one, and fetch its links under the seed's name."""
    ignore_query: bool
    """Fetch only the first link to each path, whatever its query."""
    external_links: bool
    """Also fetch the pages of other sites that are linked, but none of their links."""
    follow_moved_seeds: bool
    """Follow a seed that redirects to another site, and crawl that."""
    try_sitemap: bool
    """Read /sitemap.xml if robots.txt lists no sitemap."""
    below_path: str
    """Follow only links to this path and those below it, on every host in scope."""
    traps: Literal["on", "off"]
    """Detect crawler traps, such as endless calendars, and stop following them [default: on]."""
    every: Duration
    """Keep running, and revisit each URL this long after its last visit, such as 24h; a range such as 1h..7d adapts to how often each URL changes."""
    change_by: Literal["body", "content", "items"]
    """What makes a page count as changed [default: body]."""
    only_changes: bool
    """Write only the items that are new, changed or gone."""
    accept_gone: bool
    """Accept the site as it is now: write the `gone` lines that are held back, and accept the empty pages and fields that the last round has reported."""
    drop_excluded: bool
    """Remove the items of the pages that an added --exclude covers, which otherwise keep their old values."""
    keep: int | str
    """Remove history beyond this number of rounds, such as 30, or this age, such as 90d. The current pages and items stay."""
    notify: str
    """Post the verdict and the first changes of each round to this URL, such as a webhook of Slack, Discord or Mattermost, or an ntfy topic."""
    notify_on: Literal["all", "changes", "incomplete", "both"]
    """The rounds that --notify reports [default: all]."""
    full: bool
    """Download every page of a recrawl, without conditional requests."""
    max_validator_age: Duration
    """Trust a page's ETag and Last-Modified only this long after its last download, such as 2d [default: 7 to 30 days, by page]."""
    max_pages: int
    """Stop after this many pages; redirects do not count."""
    max_depth: int
    """Maximum link depth from a seed."""
    max_bytes: int | str
    """Stop after this total size of decoded bodies, such as 10GiB."""
    max_pages_per_host: int
    """Maximum pages per host."""
    max_bytes_per_host: int | str
    """Maximum total size of decoded bodies per host."""
    max_attempts: int
    """Maximum attempts per URL [default: 5]."""
    retry_delay: Duration
    """Delay before the first retry; triples with each attempt [default: 2s]."""
    retry_status: int | Sequence[int]
    """Also retry responses with this status, such as 403 (repeatable)."""
    render: Literal["never", "auto", "always"]
    """Run the pages' JavaScript in a browser [default: never]."""
    render_url: str | Sequence[str]
    """Always render the URLs that match this regular expression (repeatable)."""
    no_render_url: str | Sequence[str]
    """Never render the URLs that match this regular expression, unless a rule says so (repeatable)."""
    render_timeout: Duration
    """Time for a page and its steps in the browser, after which it is read as it is [default: 30s]."""
    render_step: str | Mapping[str, Any] | Sequence[str | Mapping[str, Any]]
    """Run this step on every rendered page, such as '{click: .more}' or '{sleep: 2s}' (repeatable)."""
    render_images: bool
    """Also fetch the images and fonts of rendered pages."""
    screenshot: bool
    """Save a PNG of each rendered page in OUT/files; implies --render-images, and --render always unless it is given."""
    user_agent: str
    """User-Agent header; its first word, up to a `/`, selects the robots.txt rules."""
    allow_net: str | Sequence[str]
    """Allow a private or reserved address range, such as 127.0.0.0/8 (repeatable)."""
    ca_file: Path
    """Also trust the certificates in this PEM file."""
    proxy: str
    """Fetch through this proxy (http, https or socks5h URL, HOST:PORT:USER:PASSWORD, or `env` for $HTTPS_PROXY)."""
    resolve: str | Sequence[str] | Mapping[str, object]
    """Resolve a host name or `*.` pattern to a fixed address (repeatable)."""
    http: Literal["auto", "1", "2", "3", "tcp"]
    """HTTP version [default: auto]."""
    early_data: bool
    """Send requests as 0-RTT data when resuming an HTTP/3 session; they can be replayed."""
    tls_profile: str
    """TLS versions, cipher suites, groups and ALPN: default, modern, aes128, nist or legacy."""
    client_cert: Path
    """Present the certificate in this PEM file to servers that ask for one."""
    client_key: Path
    """The private key of --client-cert, if it is in a separate PEM file."""
    client_pem: str
    """The PEM text of a client certificate and key, for job files and the API; used if --client-cert is not given."""
    signing_key: Path
    """Sign requests by Web Bot Auth, with a file from `dolomedes key create`; for a job, use --sign."""
    header: str | Sequence[str] | Mapping[str, object]
    """Add a request header (repeatable); credentials, such as Authorization, Cookie or X-Api-Key, go only to the seeds' origins and --credentials-host."""
    credentials_host: str | Sequence[str]
    """Also send credential headers to this host, *.domain, host:port or origin (repeatable)."""
    send_traceparent: bool
    """Send a W3C traceparent header to crawled sites."""
    middleware: str | Mapping[str, Any] | Sequence[str | Mapping[str, Any]]
    """Add a middleware step, such as '{hosts: example.com, random-delay: 2s}' (repeatable); other keys: headers, user-agents, referer, basic-auth, bearer-token, login, cookies-file, pin-cookies, cookies, encoding, adaptive-delay, proxies, mirrors. To log in with a form: '{hosts: example.com, login: {url: /login, fields: {user: ann}, password-env: PASSWORD, success: {css: a.logout}}}'."""
    dns_timeout: Duration
    """DNS lookup timeout [default: 5s]."""
    connect_timeout: Duration
    """Connection timeout [default: 10s]."""
    tls_timeout: Duration
    """TLS handshake timeout [default: 10s]."""
    first_byte_timeout: Duration
    """Timeout for the response headers [default: 20s]."""
    idle_timeout: Duration
    """Timeout between two reads of a body [default: 20s]."""
    total_timeout: Duration
    """Timeout for a whole request [default: 2m]."""
    min_rate: int | str
    """Minimum download rate per second, measured over 10s [default: 64B]."""
    max_body: int | str
    """Truncate bodies at this decoded size [default: 16MiB]."""


class CrawlOptions(SharedOptions, total=False):
    data_dir: Path
    """Directory for the crawl state; reuse it to resume [default: dolomedes-data]."""
    out: Path
    """Output directory for pages.jsonl and WARC files [default: dolomedes-out]."""
    seeds: Path
    """Read start URLs from a file, or from standard input with `-`: one per line, CSV or XLSX, optionally gzipped."""
    fresh: bool
    """Delete this crawl's state and output first, and start over."""
    retry_failed: bool
    """Fetch the URLs that failed in earlier runs of this crawl again."""
    refresh: bool
    """Revisit the URLs of this finished crawl with conditional requests, and mark each record new, changed, unchanged or gone."""
    browser: Path
    """The Chromium to render with, or `none` [default: chromium-headless-shell, chromium or google-chrome on PATH]."""
    browsers: int
    """Maximum browsers, each of which renders one page at a time [default: 3 per core, at most 1 per GiB of memory and 32]."""
    quiet: bool
    """Do not show progress."""
    hosts: bool
    """Show the busiest hosts with the progress; SIGUSR1 prints them once."""
    config: Path
    """Read options from a TOML file whose keys are the flag names; flags take precedence."""
    save: Path
    """At the end, write the current items, or without rules the pages, to this file: .csv, .json, .jsonl, .parquet, .xlsx or .sqlite."""
    reextract: bool
    """Like --refresh, but read the pages from this crawl's WARC files and download nothing, as after an edit of the rules."""
    apply: bool
    """Remove the seeds, `start` URLs, exclusions and sinks of earlier runs that this one lacks, and show the difference."""
    dry_run: bool
    """With --apply, only show the difference."""
    http_listen: str
    """Serve the dashboard, /metrics, /healthz, /readyz and, on a node, the HTTP API on this address; port 0 picks a free port."""
    http_cert: Path
    """Serve HTTPS with this PEM certificate chain; a renewed file is picked up without a restart."""
    http_key: Path
    """PEM private key for --http-cert."""
    handler: str | Sequence[str]
    """A program whose functions rules may `call`, such as 'shop=python -m dolomedes shop.py' (repeatable)."""
    handler_workers: int
    """Maximum processes of each handler [default: one per core]."""
    handler_timeout: Duration
    """Time for one call, after which its process is killed [default: 1m]."""


class JobOptions(SharedOptions, total=False):
    shards: int
    """Divide the job's hosts among this many Raft groups, so that each node stores only a part of its frontier; this costs CPU time, and a job of one host gains nothing [default: 1]."""
    copies: int
    """Keep the job's results on this many nodes [default: 2, or 1 while the cluster has a single node besides workers]."""
    priority: int
    """Which jobs go first when more have work than a node runs at once, from 0 (last) to 9 (first) [default: 5]."""
    node_zone: str | Sequence[str]
    """Crawl only on nodes in one of these comma-separated zones (repeatable)."""
    node_label: str | Sequence[str]
    """Crawl only on nodes that have this label (repeatable; a node needs all of them)."""
    sign: bool
    """Sign requests by Web Bot Auth, with the --signing-key of the node that sends them."""
    politeness_per_job: bool
    """Do not share a host's delay, Retry-After and request limit with the cluster's other jobs and scrapes."""
    seeds_from: str
    """Also take seeds from the field `url` of this stream's entries, now and whenever more arrive."""
    changes_to: str
    """Append each published change of an item to this stream, exactly once."""
    schedule: str
    """Crawl now, and again at the times of this cron expression, such as '30 6 * * MON-FRI' or @daily."""
    timezone: str
    """The time zone of --schedule, such as Europe/Berlin [default: UTC]."""
    expire_after: Duration
    """Delete the job with its results this long after it has ended, such as 30d [default: never]."""


# The kind of each option's value, which is empty for a switch, and whether it can be repeated.
KINDS: dict[str, tuple[str, bool]] = {
    "data_dir": ("DIR", False),
    "out": ("DIR", False),
    "seeds": ("FILE", False),
    "fresh": ("", False),
    "retry_failed": ("", False),
    "refresh": ("", False),
    "warc": ("", False),
    "skipped": ("", False),
    "warc_size": ("SIZE", False),
    "sink": ("SPEC", True),
    "spool_size": ("SIZE", False),
    "extract": ("KIND", False),
    "rules": ("FILE", False),
    "rules_text": ("YAML", False),
    "arg": ("NAME=VALUE", True),
    "content": ("FORMAT", False),
    "main_content": ("", False),
    "metadata": ("", False),
    "delay": ("DURATION", False),
    "per_host": ("N", False),
    "politeness_by": ("KIND", False),
    "concurrency": ("N", False),
    "ignore_robots": ("", False),
    "purpose": ("USE", True),
    "max_crawl_delay": ("DURATION", False),
    "breaker_threshold": ("N", False),
    "breaker_cooldown": ("DURATION", False),
    "breaker_probes": ("N", False),
    "scope": ("KIND", False),
    "include": ("RE", True),
    "exclude": ("RE", True),
    "assets": ("", False),
    "no_sitemaps": ("", False),
    "assets_host": ("HOST", True),
    "follow_logout": ("", False),
    "follow_action": ("RE", True),
    "safe_link": ("RE", True),
    "keep_tracking": ("", False),
    "sort_query": ("", False),
    "fold_twins": ("", False),
    "ignore_query": ("", False),
    "external_links": ("", False),
    "follow_moved_seeds": ("", False),
    "try_sitemap": ("", False),
    "below_path": ("TEXT", False),
    "traps": ("on|off", False),
    "every": ("DURATION", False),
    "change_by": ("KIND", False),
    "only_changes": ("", False),
    "accept_gone": ("", False),
    "drop_excluded": ("", False),
    "keep": ("ROUNDS|AGE", False),
    "notify": ("URL", False),
    "notify_on": ("ROUNDS", False),
    "full": ("", False),
    "max_validator_age": ("DURATION", False),
    "shards": ("N", False),
    "copies": ("N", False),
    "priority": ("N", False),
    "node_zone": ("ZONE", True),
    "node_label": ("KEY=VALUE", True),
    "sign": ("", False),
    "politeness_per_job": ("", False),
    "seeds_from": ("STREAM", False),
    "changes_to": ("STREAM", False),
    "schedule": ("CRON", False),
    "timezone": ("ZONE", False),
    "expire_after": ("DURATION", False),
    "max_pages": ("N", False),
    "max_depth": ("N", False),
    "max_bytes": ("SIZE", False),
    "max_pages_per_host": ("N", False),
    "max_bytes_per_host": ("SIZE", False),
    "max_attempts": ("N", False),
    "retry_delay": ("DURATION", False),
    "retry_status": ("CODE", True),
    "render": ("WHEN", False),
    "render_url": ("RE", True),
    "no_render_url": ("RE", True),
    "render_timeout": ("DURATION", False),
    "render_step": ("YAML", True),
    "render_images": ("", False),
    "screenshot": ("", False),
    "user_agent": ("TEXT", False),
    "allow_net": ("CIDR", True),
    "ca_file": ("PEM", False),
    "proxy": ("URL", False),
    "resolve": ("NAME=ADDR", True),
    "http": ("VERSION", False),
    "early_data": ("", False),
    "tls_profile": ("NAME", False),
    "client_cert": ("FILE", False),
    "client_key": ("FILE", False),
    "client_pem": ("TEXT", False),
    "signing_key": ("FILE", False),
    "header": ("NAME: VALUE", True),
    "credentials_host": ("HOST", True),
    "send_traceparent": ("", False),
    "middleware": ("YAML", True),
    "dns_timeout": ("DURATION", False),
    "connect_timeout": ("DURATION", False),
    "tls_timeout": ("DURATION", False),
    "first_byte_timeout": ("DURATION", False),
    "idle_timeout": ("DURATION", False),
    "total_timeout": ("DURATION", False),
    "min_rate": ("SIZE", False),
    "max_body": ("SIZE", False),
    "browser": ("PATH", False),
    "browsers": ("N", False),
    "quiet": ("", False),
    "hosts": ("", False),
    "config": ("FILE", False),
    "save": ("FILE", False),
    "reextract": ("", False),
    "apply": ("", False),
    "dry_run": ("", False),
    "http_listen": ("HOST:PORT", False),
    "http_cert": ("FILE", False),
    "http_key": ("FILE", False),
    "handler": ("[NAME=]COMMAND", True),
    "handler_workers": ("N", False),
    "handler_timeout": ("DURATION", False),
}
