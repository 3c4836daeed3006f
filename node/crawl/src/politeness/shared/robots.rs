//! The robots.txt files that were fetched within the last minute, for the next job that comes to their host. A core.
//!
//! Each node and the arbiter have such a store. A file travels with the reports and answers that pass on its host's turn, so sharing
//! it costs no call.

use bytes::Bytes;
use lru::LruCache;

use super::messages::HostKey;

/// Short, because a user who has just changed a file expects the next job to see that.
const MAX_AGE_MS: u64 = 60_000;
const MAX_STORE_BYTES: usize = 8 << 20;
/// A larger file stays on its node.
const MAX_SENT_BYTES: usize = 64 << 10;
const MAX_MESSAGE_BYTES: usize = 1 << 20;

/// The final response to a request for robots.txt.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct RobotsFile {
    /// Scheme, name and port.
    #[prost(string, tag = "1")]
    pub origin: String,
    /// A digest of the settings that could have changed the response.
    #[prost(bytes = "bytes", tag = "2")]
    pub settings: Bytes,
    /// After redirects.
    #[prost(string, tag = "3")]
    pub url: String,
    #[prost(uint32, tag = "4")]
    pub status: u32,
    #[prost(bytes = "bytes", tag = "5")]
    pub body: Bytes,
    /// When it was stored or sent.
    #[prost(uint64, tag = "6")]
    pub age_ms: u64,
}

impl RobotsFile {
    fn bytes(&self) -> usize {
        size_of::<Entry>() + self.origin.len() + self.url.len() + self.body.len()
    }
}

struct Entry {
    file: RobotsFile,
    stored_at: u64,
    /// The nodes that need not be sent it.
    known_by: Vec<u64>,
}

impl Entry {
    fn age_ms(&self, now: u64) -> u64 {
        self.file.age_ms.saturating_add(now.saturating_sub(self.stored_at))
    }
}

/// Holds the newest file of each host.
pub(super) struct Store {
    entries: LruCache<HostKey, Entry>,
    bytes: usize,
}

impl Default for Store {
    fn default() -> Self {
        Self { entries: LruCache::unbounded(), bytes: 0 }
    }
}

impl Store {
    /// `from` is the node that has sent it, if any.
    pub(super) fn insert(&mut self, mut file: RobotsFile, from: Option<u64>, now: u64) {
        // These may be slices of a far larger buffer.
        file.body = Bytes::copy_from_slice(&file.body);
        file.settings = Bytes::copy_from_slice(&file.settings);
        self.bytes += file.bytes();
        let key = super::host_key(file.origin.as_bytes());
        if let Some(old) =
            self.entries.put(key, Entry { file, stored_at: now, known_by: Vec::from_iter(from) })
        {
            self.bytes -= old.file.bytes();
        }
        while let Some((_, oldest)) = self.entries.peek_lru()
            && (self.bytes > MAX_STORE_BYTES || oldest.age_ms(now) > MAX_AGE_MS)
        {
            self.bytes -= oldest.file.bytes();
            self.entries.pop_lru();
        }
    }

    pub(super) fn get(&self, origin: &str, settings: &[u8], now: u64) -> Option<RobotsFile> {
        let entry = self.entries.peek(&super::host_key(origin.as_bytes()))?;
        let fits = entry.file.origin == origin && entry.file.settings == settings;
        (fits && entry.age_ms(now) <= MAX_AGE_MS).then(|| entry.file.clone())
    }

    /// Takes it that `node` has missed the files that it was sent.
    pub(super) fn resend_to(&mut self, node: u64) {
        for (_, entry) in &mut self.entries {
            entry.known_by.retain(|other| *other != node);
        }
    }

    /// The files of `hosts` that the node `to` has not been sent.
    pub(super) fn unsent(
        &mut self,
        hosts: impl IntoIterator<Item = HostKey>,
        to: u64,
        now: u64,
    ) -> Vec<RobotsFile> {
        let mut files = Vec::new();
        let mut room = MAX_MESSAGE_BYTES;
        for key in hosts {
            let Some(entry) = self.entries.peek_mut(&key) else { continue };
            let bytes = entry.file.bytes();
            let age_ms = entry.age_ms(now);
            if !entry.known_by.contains(&to) && age_ms <= MAX_AGE_MS && bytes <= room.min(MAX_SENT_BYTES) {
                room -= bytes;
                entry.known_by.push(to);
                files.push(RobotsFile { age_ms, ..entry.file.clone() });
            }
        }
        files
    }
}

#[cfg(test)]
mod tests {
    use super::{super::host_key, *};

    fn file(origin: &str, bytes: usize) -> RobotsFile {
        RobotsFile {
            origin: origin.into(),
            settings: "s".into(),
            body: vec![0; bytes].into(),
            ..RobotsFile::default()
        }
    }

    #[test]
    fn a_file_serves_equal_settings_for_a_minute_from_its_fetch() {
        let (mut arbiter, mut node) = (Store::default(), Store::default());
        arbiter.insert(file("a", 9), Some(1), 1_000);
        assert_eq!(arbiter.unsent([host_key(b"a")], 1, 21_000), []);
        for file in arbiter.unsent([host_key(b"a")], 2, 21_000) {
            node.insert(file, None, 0);
        }
        assert_eq!(arbiter.unsent([host_key(b"a")], 2, 21_000), []);
        arbiter.resend_to(2);
        assert_eq!(arbiter.unsent([host_key(b"a")], 2, 21_000).len(), 1);
        for (origin, settings, now, is_found) in [
            ("a", b"s", 40_000, true),
            ("a", b"s", 40_001, false),
            ("a", b"t", 0, false),
            ("b", b"s", 0, false),
        ] {
            assert_eq!(node.get(origin, settings, now).is_some(), is_found, "{origin} at {now}");
        }
    }

    #[test]
    fn stores_and_messages_are_bounded() {
        let mut store = Store::default();
        let origins: Vec<String> = (0..1_000).map(|number| number.to_string()).collect();
        for origin in origins.iter().chain(&origins) {
            store.insert(file(origin, 50_000), None, 0);
        }
        assert_eq!(store.entries.len(), MAX_STORE_BYTES / file("999", 50_000).bytes());
        assert_eq!(store.unsent(origins.iter().map(|origin| host_key(origin.as_bytes())), 1, 0).len(), 20);
        store.insert(file("large", MAX_SENT_BYTES), None, MAX_AGE_MS + 1);
        assert_eq!(
            (store.entries.len(), store.unsent([host_key(b"large")], 1, MAX_AGE_MS + 1).len()),
            (1, 0)
        );
    }
}
