//! Measures delivery from a spool to a database, through the same pipeline as a crawl.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use anyhow::bail;
use dolomedes_items::RuleVersion;
use dolomedes_machine::command::{Consumer, LeaseRef, MessageId, Outcome};
use dolomedes_options::clock::rfc3339_ms;
use dolomedes_storage::spool::{Spool, SpoolOptions};
use tokio_util::sync::CancellationToken;

use super::{
    Catalog, Progress, SinkConfig,
    pipeline::{
        Pipeline,
        batch::Stream,
        destination::Columns,
        offset::{Offset, State},
        progress::SinkProgress,
    },
    settings::check,
};
use crate::{
    record::{Envelope, Extras, LinkCounts, PageRecord, Timings, blake3_digest},
    totals::Class,
};

/// Keeps the generated rows out of the tables of real crawls.
const TABLE_PREFIX: &str = "bench_";
const RULES: &str = "rules: [{name: product, key: [sku], fields: {sku: {css: i}, name: {css: h1}, price: {css: b, type: number}}}]";
const POLL: Duration = Duration::from_millis(5);
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// Spools `rows` page records in `dir`, or items for a sink that keeps them current. Returns how long it then takes to deliver and commit them.
pub async fn measure(mut sinks: SinkConfig, rows: u64, dir: &Path) -> anyhow::Result<Duration> {
    let Some(mut spec) = sinks.specs.pop() else { bail!("name a sink") };
    let Some(target) = spec.target.with_table_prefix(TABLE_PREFIX) else {
        bail!("expected clickhouse://HOST/DATABASE or postgres://HOST/DATABASE")
    };
    spec.target = target;
    check::check_one(&spec, None, &[], check::Idle::Wait).await?;

    eprintln!("writing {rows} records to a spool");
    let (mut spool, _) = Spool::open(&dir.join("spool"), SpoolOptions::default())?;
    let rules = RuleVersion::parse(RULES.to_owned())?;
    Catalog::new(dir).record(&rules)?;
    spec.items = spec.target.input().columns == Some(Columns::Current);
    spec.pages = !spec.items;
    for number in 0..rows {
        let mut page = record(number)?;
        let mut extras = Extras::default();
        if spec.items {
            page.line = "{}".into();
            extras.items = item(number, &rules.id).into();
        }
        spool.append(&page.encode(extras))?;
        tokio::task::coop::consume_budget().await;
    }
    spool.sync()?;

    let id = fastrand::i64(0..1 << 48);
    let stream = Stream {
        id,
        job: "bench".into(),
        job_id: 0,
        node: None,
        out: dir.into(),
        catalog: Catalog::new(dir),
        is_staged: false,
    };
    let offset = Offset { path: Offset::path(dir, &spec), state: State::default() };
    let destination = spec.target.open(&stream, &offset, &[])?;
    let sink = SinkProgress { name: spec.name.clone(), remote: true, ..SinkProgress::default() };
    let progress = Progress::new(spool.reader(), vec![sink]);
    progress.lock().decided = rows;
    progress.flush();
    let hold = spool.hold(0);
    let (cancel, started) = (CancellationToken::new(), Instant::now());
    let _stop = cancel.clone().drop_guard();
    Pipeline {
        intake: spec.intake(),
        file_stem: spec.file_stem(),
        stream,
        destination,
        offset,
        checksums: None,
        hold,
        progress: progress.clone(),
        index: 0,
    }
    .spawn(spool.reader(), cancel)?;
    let mut reported = started;
    while progress.released() < rows {
        tokio::time::sleep(POLL).await;
        let shared = progress.lock();
        if let Some(error) = shared.sinks[0].failure.as_ref().or(shared.sinks[0].error.as_ref()) {
            bail!("{error}");
        }
        if reported.elapsed() >= REPORT_INTERVAL {
            eprintln!("{} rows delivered", shared.sinks[0].committed);
            reported = Instant::now();
        }
    }
    Ok(started.elapsed())
}

fn item(number: u64, rules_version: &str) -> String {
    let mut random = fastrand::Rng::with_seed(number);
    let line = serde_json::json!({
        "id": format!("{:032x}", random.u128(..)),
        "url": format!("https://shop.example/catalogue?page={}", number / 50),
        "rule": "product",
        "rules_version": rules_version,
        "fetched_at": rfc3339_ms(1_800_000_000_000 + number),
        "data": {"sku": number.to_string(), "name": format!("Product {number} in the catalogue"), "price": random.u32(..1_000)},
        "errors": [],
        "version": 1,
    });
    format!("{line}\n")
}

/// A typical record of about 900 bytes.
fn record(number: u64) -> anyhow::Result<Envelope> {
    let mut random = fastrand::Rng::with_seed(number);
    let site = format!("https://shop{}.example", random.u32(..1_000));
    let mut millis = || Some(f64::from(random.u32(..900_000)) / 1_000.0);
    let page = PageRecord {
        timings: Timings { first_byte: millis(), total: millis(), ..Timings::default() },
        url: format!("{site}/catalogue/product-{number}.html"),
        status: Some(200),
        outcome: "fetched".into(),
        attempt: 1,
        depth: random.u32(..8),
        title: Some(format!("Product {number} in the catalogue")),
        content_type: Some("text/html".into()),
        charset: Some("utf-8".into()),
        protocol: Some("HTTP/2".into()),
        digest: Some(blake3_digest(&number.to_le_bytes())),
        bytes_wire: random.u64(..30_000),
        bytes_decoded: random.u64(30_000..200_000),
        links: LinkCounts { found: random.u32(50..200), followed: random.u32(..50), ..LinkCounts::default() },
        referrer: Some(format!("{site}/catalogue/")),
        remote_addr: Some(format!("192.0.2.{}:443", random.u8(..))),
        fetched_at: rfc3339_ms(1_800_000_000_000 + number),
        job: "bench".into(),
        trace_id: format!("{:032x}", random.u128(..)),
        ..PageRecord::default()
    };
    Ok(Envelope {
        queue: 1,
        consumer: Consumer { node: 1, epoch: 1 },
        lease: LeaseRef { key: site.into(), fence: 1 },
        message: MessageId { index: number, ordinal: 0 },
        attempt: 1,
        class: Class::Ok,
        outcome: Outcome::Done { units: 1, bytes: page.bytes_decoded },
        pace: None,
        line: page.to_line(&Default::default())?.into(),
        exchange: None,
    })
}
