//! Turns fetches into the bytes of a WARC file. Digests and compression run on a pool of threads, which all jobs share.

use std::{io, sync::LazyLock};

use rayon::{ThreadPool, ThreadPoolBuilder, prelude::*};

use super::{
    WarcOptions, cdxj,
    gzip::{self, Members},
    record::{self, Fetch, WarcRecord},
    seen::SeenPayloads,
};
use crate::record::read_block;

/// The one thread that writes a file cannot keep more of them busy.
const MAX_THREADS: usize = 16;
/// The size of the pieces in which a record with an attachment is written.
const PIECE: usize = 1 << 20;

/// `None` with one core, or if the threads cannot be started.
static POOL: LazyLock<Option<ThreadPool>> = LazyLock::new(|| {
    let cores = std::thread::available_parallelism().ok().filter(|cores| cores.get() > 1)?;
    ThreadPoolBuilder::new()
        .num_threads(cores.get().min(MAX_THREADS))
        .thread_name(|_| "warc".into())
        .build()
        .ok()
});

/// Applies `work` to each item. Each share of the items gets a state of its own from `init`.
fn map<T: Send, S, R: Send>(
    items: &mut [T],
    init: impl Fn() -> S + Send + Sync,
    work: impl Fn(&mut S, &mut T) -> R + Send + Sync,
) -> Vec<R> {
    let Some(pool) = &*POOL else {
        let mut state = init();
        return items.iter_mut().map(|item| work(&mut state, item)).collect();
    };
    let share = items.len() / (2 * pool.current_num_threads());
    pool.install(|| items.par_iter_mut().with_min_len(share).map_init(init, work).collect())
}

pub(super) struct Encoder {
    level: u32,
    info: Vec<(String, String)>,
    seen: SeenPayloads,
    /// The id of the file's warcinfo record. Unknown for a resumed file.
    info_id: Option<String>,
}

impl Encoder {
    pub(super) fn new(options: &WarcOptions) -> Self {
        Self {
            level: options.level,
            info: options.info.clone(),
            seen: SeenPayloads::new(options.seen_bytes),
            info_id: None,
        }
    }

    /// Continues the file `name` at `offset`, and returns the lines for its index. `fail` converts an error that is not one of `write`.
    pub(super) fn append<E>(
        &mut self,
        fetches: &mut [Fetch],
        name: &str,
        mut offset: u64,
        fail: impl Fn(io::Error) -> E,
        mut write: impl FnMut(&[u8]) -> Result<(), E>,
    ) -> Result<Vec<String>, E> {
        let payloads = map(fetches, || (), |(), fetch| fetch.payload_digest());
        let mut records = Vec::new();
        if let Some(first) = fetches.first().filter(|_| offset == 0) {
            let (id, info) = record::warcinfo(name, &first.exchange, &self.info);
            self.info_id = Some(id);
            records.push(info);
        }
        // In order, because a record may refer to any earlier one.
        for (fetch, payload) in fetches.iter().zip(payloads) {
            records.extend(record::fetch(fetch, payload, self.info_id.as_deref(), &mut self.seen));
        }
        let members = map(&mut records, || Members::new(self.level), compress);
        let mut index = Vec::new();
        for (record, member) in records.iter().zip(members) {
            let start = offset;
            if let Some(body) = record.attachment() {
                let mut stream = gzip::stream(record, body, self.level).map_err(&fail)?;
                while let piece = read_block(&mut stream, PIECE).map_err(&fail)?
                    && !piece.is_empty()
                {
                    write(&piece)?;
                    offset += piece.len() as u64;
                }
            } else {
                let member = member.map_err(&fail)?;
                write(&member)?;
                offset += member.len() as u64;
            }
            if let Some(entry) = &record.entry {
                index.push(cdxj::line(entry, start, offset - start, name));
            }
        }
        Ok(index)
    }
}

/// Empty for a record with an attachment, which is compressed while it is written.
fn compress(members: &mut Members, record: &mut WarcRecord<'_>) -> io::Result<Vec<u8>> {
    record.end_header();
    if record.attachment().is_some() { Ok(Vec::new()) } else { members.member(&record.parts()) }
}
