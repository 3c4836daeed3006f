//! Tests the finisher with a real frontier, spool and sinks.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use dolomedes_options::{CrawlOptions, JobOptions, clock::Clock};
use dolomedes_raft::command::{Command, LeaseRef, MessageId, Outcome};
use dolomedes_sink::totals::Class;
use tokio_util::sync::CancellationToken;

use super::{
    Finished, Recorded,
    finisher::{Finisher, Targets},
    pipeline::BATCH_BYTES,
};
use crate::{
    config::resolve::resolve, crawl::open, frontier::Frontier, model::job::JobDirs,
    schedule::scheduler::LeaseUpdate,
};

const TIMEOUT: Duration = Duration::from_secs(30);

/// A result that fills both a batch and the spool.
fn large_result(index: u64) -> Finished {
    let lease = LeaseRef { key: "http://a.test".into(), fence: 1 };
    let (id, outcome) = (MessageId { index, ordinal: 0 }, Outcome::Done { units: 1, bytes: 0 });
    let line = vec![b' '; BATCH_BYTES].into();
    let record =
        Recorded { trace_id: 0, class: Class::Ok, line, items: Bytes::new(), exchange: None, _room: None };
    Finished::new(lease, id, 1, outcome, LeaseUpdate { pace: None, release: false }).with_record(Some(record))
}

/// The first record is never decided, so no sink can release it to make room for the second.
#[tokio::test]
async fn a_refused_completion_ends_the_wait_for_a_full_spool() {
    let (dir, clock) = (tempfile::tempdir().unwrap(), Clock::start());
    let config = resolve(CrawlOptions {
        urls: vec!["http://a.test/".into()],
        out: Some(dir.path().join("out")),
        data_dir: Some(dir.path().join("data")),
        job: JobOptions { spool_size: Some(64 << 10), ..JobOptions::default() },
        ..CrawlOptions::default()
    })
    .unwrap();
    let node = open::embedded(&config, &Default::default(), clock).await.unwrap();
    let frontier = Frontier::Embedded(node.group());
    let dirs = JobDirs {
        job: crate::model::job::JOB.into(),
        worker: open::WORKER,
        spool: node.dir().spool(),
        sinks: node.dir().sinks(),
        warc_name: String::new(),
    };
    let (job, _) = open::take_job(&node.group(), &config, &Default::default()).await.unwrap();
    let queue = job.queue;
    let open::Job { consumer, spool, supervisor, rules, .. } =
        open::open(&frontier, &dirs, job, &config, None, &Arc::default(), clock).await.unwrap();
    // A newer incarnation fences this one out.
    frontier.submit(Command::Attach { node: open::WORKER }).await.unwrap();

    let (spooled, delivery, stop) = (spool.reader(), supervisor.outputs.clone(), CancellationToken::new());
    let mut finisher = Finisher::new(Targets { frontier, queue, consumer, rules, delivery, stop }, spool, 2);
    for index in [1, 2] {
        finisher.push(large_result(index));
    }
    let error = loop {
        assert!(finisher.run_effects(0, |_| {}).unwrap().is_none());
        finisher.send_completion(None);
        let event = tokio::time::timeout(TIMEOUT, finisher.next_event()).await.expect("deadlock");
        if let Err(error) = finisher.handle(event.unwrap().unwrap(), 0) {
            break error;
        }
    };
    assert_eq!(error.to_string(), "cannot commit results");
    tokio::time::timeout(TIMEOUT, finisher.close(0)).await.expect("deadlock");
    assert_eq!(spooled.synced_upto(), 2, "the second record must have reached the full spool");
    assert_eq!(supervisor.outputs.progress.released(), 0);
    node.close().await.unwrap();
}
