//! The Watch service. One task serves all watches of a stream, and moves them together from one revision to the next.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use dolomedes_raft::command::{
    Revision,
    kv::{self, CALL_BYTES, Empty, Event, KeyRange, Outcome},
};
use futures_util::StreamExt as _;
use prost::Message as _;
use tokio::{
    sync::mpsc,
    time::{Instant, MissedTickBehavior, interval_at},
};
use tonic::{Request, Status, Streaming};

use super::{
    Caller, Etcd,
    auth::Replies,
    mirror::{Cursor, Follower},
    wire::{WatchCreateRequest, WatchRequest, WatchResponse, watch_request::Request as Ask, watch_server},
};
use crate::api::Answer;

/// The id in a response that is for no watch in particular.
const NO_WATCH: i64 = -1;
/// The bounds of one stream's watches.
const MAX_WATCHES: usize = 65_536;
const MAX_RANGE_BYTES: usize = 2 * kv::KEY_BYTES + 2;
/// How often a watch that has asked for it is told its revision. That must be within the history when the watch is resumed.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

#[tonic::async_trait]
impl watch_server::Watch for Etcd {
    type WatchStream = Replies<WatchResponse>;

    async fn watch(&self, request: Request<Streaming<WatchRequest>>) -> Answer<Self::WatchStream> {
        let (caller, requests) = Caller::of(request);
        self.stream(caller, |etcd, caller, replies| async move {
            let newest = etcd.status_of_keys(&caller).await?.revision;
            let (follower, client) = (etcd.follower(newest), Client { etcd, replies });
            let watches = BTreeMap::new();
            Watches { client, caller, follower, watches, next_id: 0, newest, is_progress_asked: false }
                .run(requests)
                .await
        })
    }
}

impl Etcd {
    async fn status_of_keys(&self, caller: &Caller) -> Result<Outcome, Status> {
        self.run(caller, kv::Request::Status(Empty {})).await
    }
}

struct Watch {
    cursor: Cursor,
    options: WatchCreateRequest,
}

struct Client {
    etcd: Etcd,
    replies: mpsc::Sender<Result<WatchResponse, Status>>,
}

struct Watches {
    client: Client,
    caller: Caller,
    follower: Follower,
    watches: BTreeMap<i64, Watch>,
    next_id: i64,
    /// The newest revision that this stream has read. Progress is never reported below it.
    newest: Revision,
    is_progress_asked: bool,
}

impl Client {
    async fn send(&self, watch_id: i64, revision: Revision, response: WatchResponse) {
        // Without a client, the stream's task ends.
        let _ = self
            .replies
            .send(Ok(WatchResponse { header: self.etcd.header(revision), watch_id, ..response }))
            .await;
    }

    async fn send_events(&self, id: i64, watch: &Watch, mut events: Vec<Event>) {
        events.retain(|event| !watch.options.filters.contains(&event.kind));
        if events.is_empty() {
            return;
        }

        let (revision, mut part, mut bytes) = (watch.cursor.next - 1, Vec::new(), 0);
        for mut event in events {
            event.prev_kv.take_if(|_| !watch.options.prev_kv);
            bytes += event.encoded_len();
            if watch.options.fragment && bytes > CALL_BYTES && !part.is_empty() {
                let events = std::mem::take(&mut part);
                self.send(id, revision, WatchResponse { events, fragment: true, ..WatchResponse::default() })
                    .await;
                bytes = event.encoded_len();
            }
            part.push(event);
        }
        self.send(id, revision, WatchResponse { events: part, ..WatchResponse::default() }).await;
    }

    async fn send_compacted(&self, id: i64, status: &Outcome) {
        let response =
            WatchResponse { canceled: true, compact_revision: status.oldest, ..WatchResponse::default() };
        self.send(id, status.revision, response).await;
    }
}

impl Watches {
    async fn run(mut self, requests: Streaming<WatchRequest>) -> Result<(), Status> {
        // As in etcd, the watches go on when the client has no more requests.
        let mut requests = requests.fuse();
        let mut ticks = interval_at(Instant::now() + PROGRESS_INTERVAL, PROGRESS_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let mut is_tick = false;
            tokio::select! {
                Some(request) = requests.next() => self.answer(request?).await?,
                is_connected = self.follower.changed() => if !is_connected {
                    return Err(self.caller.cut_off());
                },
                _ = ticks.tick() => is_tick = true,
            }

            let end = self.follower.end();
            self.deliver(end).await?;
            if end > self.newest {
                self.report_progress(end - 1, is_tick).await;
            }
        }
    }

    async fn answer(&mut self, request: WatchRequest) -> Result<(), Status> {
        match request.request {
            Some(Ask::Create(options)) => self.create(options).await?,
            Some(Ask::Cancel(cancel)) if self.watches.remove(&cancel.watch_id).is_some() => {
                let revision = self.newest.max(self.follower.end() - 1);
                self.client
                    .send(
                        cancel.watch_id,
                        revision,
                        WatchResponse { canceled: true, ..WatchResponse::default() },
                    )
                    .await;
            }
            Some(Ask::Progress(_)) => {
                self.newest = self.client.etcd.status_of_keys(&self.caller).await?.revision;
                self.is_progress_asked = true;
            }
            Some(Ask::Cancel(_)) | None => {}
        }
        Ok(())
    }

    async fn create(&mut self, options: WatchCreateRequest) -> Result<(), Status> {
        let status = self.client.etcd.status_of_keys(&self.caller).await?;
        self.newest = status.revision;
        let key = if options.key.is_empty() { Bytes::from_static(&[0]) } else { options.key.clone() };
        let range = KeyRange::new(&key, &options.range_end);

        let created = WatchResponse { created: true, ..WatchResponse::default() };
        let id = match self.choose_id(&range, options.watch_id) {
            Ok(id) => id,
            Err(reason) => {
                let refusal = WatchResponse { canceled: true, cancel_reason: reason.to_owned(), ..created };
                self.client.send(NO_WATCH, status.revision, refusal).await;
                return Ok(());
            }
        };
        self.client.send(id, status.revision, created).await;

        let next = match options.start_revision {
            0 => status.revision + 1,
            start => u64::try_from(start).unwrap_or(0),
        };
        if next < status.oldest {
            self.client.send_compacted(id, &status).await;
        } else {
            self.watches.insert(id, Watch { cursor: Cursor { range, next }, options });
        }
        Ok(())
    }

    /// `wanted` is 0 if the client leaves it to the server.
    fn choose_id(&mut self, range: &KeyRange, wanted: i64) -> Result<i64, &'static str> {
        if !range.contains(&range.key) {
            return Err("mvcc: watcher range is empty");
        }
        if self.watches.len() >= MAX_WATCHES || range.key.len() + range.end.len() > MAX_RANGE_BYTES {
            return Err("a stream has at most 65536 watches, and a key at most 4096 bytes");
        }
        if wanted != 0 {
            return if self.watches.contains_key(&wanted) {
                Err("mvcc: duplicate watch ID provided on the WatchStream")
            } else {
                Ok(wanted)
            };
        }

        while self.watches.contains_key(&self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        Ok(self.next_id - 1)
    }

    /// Sends every change before `end`, and none after it.
    async fn deliver(&mut self, end: Revision) -> Result<(), Status> {
        let mut compacted = Vec::new();
        for (id, watch) in &mut self.watches {
            while watch.cursor.next < end {
                let Some(events) = self.follower.read(&mut watch.cursor, end).await? else {
                    compacted.push(*id);
                    break;
                };
                self.client.send_events(*id, watch, events).await;
            }
        }

        for id in compacted {
            self.watches.remove(&id);
            self.client.send_compacted(id, &self.client.etcd.status_of_keys(&self.caller).await?).await;
        }
        Ok(())
    }

    /// Every watch has reached `revision`.
    async fn report_progress(&mut self, revision: Revision, is_tick: bool) {
        if std::mem::take(&mut self.is_progress_asked) {
            self.client.send(NO_WATCH, revision, WatchResponse::default()).await;
        }
        if !is_tick {
            return;
        }
        for (id, watch) in &self.watches {
            if watch.options.progress_notify && watch.cursor.next == revision + 1 {
                self.client.send(*id, revision, WatchResponse::default()).await;
            }
        }
    }
}
