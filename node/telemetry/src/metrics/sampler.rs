//! Polls numbers that other modules keep, and publishes them as metrics. Collecting reads only the last poll, so it never
//! waits for a source.
//!
//! Totals feed synchronous counters with their increase. Those keep rising when a job restarts with fresh totals, and
//! unlike the SDK's observable counters they do not count twice when there are two readers.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use opentelemetry::{KeyValue, global, metrics::Counter};
use parking_lot::Mutex;
use tokio_util::task::AbortOnDropHandle;

use crate::NAME;

const INTERVAL: Duration = Duration::from_secs(1);
/// Gauges disappear when their source has ended or hung for this long.
const MAX_AGE: Duration = Duration::from_secs(10);

/// The name and labels of a series.
type Series = (&'static str, Vec<KeyValue>);
type Gauges = Vec<(Series, f64)>;
/// The gauges of one poll, in pieces that later polls can share.
type Poll = Vec<Arc<Gauges>>;

/// The last poll of each sampler, oldest sampler first.
static POLLS: Mutex<BTreeMap<u64, (Instant, Poll)>> = Mutex::new(BTreeMap::new());

/// Receives the numbers of one source.
#[derive(Default)]
pub struct Samples {
    gauges: Gauges,
    cached: BTreeMap<u32, Arc<Gauges>>,
    totals: HashMap<Series, (Counter<f64>, f64)>,
}

impl Samples {
    /// Reports a current value.
    pub fn gauge(&mut self, name: &'static str, help: &'static str, labels: &[KeyValue], value: f64) {
        static REGISTERED: Mutex<BTreeSet<&str>> = Mutex::new(BTreeSet::new());
        if REGISTERED.lock().insert(name) {
            register_gauge(name, help);
        }
        self.gauges.push(((name, labels.to_vec()), value));
    }

    /// Reports the gauges of `source` if it `has_changed`, and otherwise those that it gave last under this `key`.
    pub fn cached(&mut self, key: u32, has_changed: bool, source: impl FnOnce(&mut Self)) {
        if has_changed {
            let others = std::mem::take(&mut self.gauges);
            source(self);
            self.cached.insert(key, Arc::new(std::mem::replace(&mut self.gauges, others)));
        }
    }

    /// Reports a total since the source began. Prometheus adds `_total` to the name.
    pub fn total(&mut self, name: &'static str, help: &'static str, labels: &[KeyValue], value: f64) {
        let new = || (global::meter(NAME).f64_counter(name).with_description(help).build(), 0.0);
        let (counter, before) = self.totals.entry((name, labels.to_vec())).or_insert_with(new);
        counter.add((value - *before).max(0.0), labels);
        *before = value;
    }
}

fn register_gauge(name: &'static str, help: &'static str) {
    global::meter(NAME)
        .f64_observable_gauge(name)
        .with_description(help)
        .with_callback(move |observer| {
            for (_, poll) in POLLS.lock().values().filter(|(at, _)| at.elapsed() < MAX_AGE) {
                for ((_, labels), value) in
                    poll.iter().flat_map(|gauges| gauges.iter()).filter(|((of, _), _)| *of == name)
                {
                    observer.observe(*value, labels);
                }
            }
        })
        .build();
}

/// Polls a source every second until dropped.
pub struct Sampler {
    poll: Arc<Mutex<dyn FnMut() + Send>>,
    poll_at_end: bool,
    _task: AbortOnDropHandle<()>,
}

impl Sampler {
    /// `source` runs on the blocking pool.
    pub fn start(mut source: impl FnMut(&mut Samples) + Send + 'static) -> Self {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        let (id, mut samples) = (NEXT_ID.fetch_add(1, Relaxed), Samples::default());
        let poll = Arc::new(Mutex::new(move || {
            source(&mut samples);
            let mut polls = POLLS.lock();
            polls.retain(|_, (at, _)| at.elapsed() < MAX_AGE);
            let mut poll: Poll = samples.cached.values().cloned().collect();
            poll.push(Arc::new(std::mem::take(&mut samples.gauges)));
            polls.insert(id, (Instant::now(), poll));
        }));
        // Weak, so that dropping the sampler releases the engine that a source may hold.
        let weak = Arc::downgrade(&poll);
        let task = tokio::spawn(async move {
            while let Some(poll) = weak.upgrade() {
                let _ = tokio::task::spawn_blocking(move || poll.lock()()).await;
                dolomedes_raft::timer::next_tick(INTERVAL).await;
            }
        });
        Self { poll, poll_at_end: false, _task: AbortOnDropHandle::new(task) }
    }

    /// Polls once more when dropped, which makes totals exact. Only for a source that does not block.
    pub fn with_final_poll(mut self) -> Self {
        self.poll_at_end = true;
        self
    }
}

impl Drop for Sampler {
    fn drop(&mut self) {
        if self.poll_at_end {
            self.poll.lock()();
        }
    }
}
