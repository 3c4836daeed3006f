//! The packets that a client sends in ClickHouse's native protocol. A core.

use prost::encoding::encode_varint;

use super::{block, frame};

/// The protocol revision that this client speaks. Both sides use the lower of their revisions.
pub(super) const REVISION: u64 = 54_448;
/// The revisions that added parts of a query.
const WITH_SETTINGS_AS_TEXT: u64 = 54_429;
const WITH_CLUSTER_SECRET: u64 = 54_441;
const WITH_TRACE_CONTEXT: u64 = 54_442;
const WITH_DISTRIBUTED_DEPTH: u64 = 54_448;

/// Longer than an HTTP method may be, and without a space, so that an HTTP port refuses the greeting at once.
pub(super) const CLIENT: &str = concat!("dolomedes-crawler-clickhouse-sink/", env!("CARGO_PKG_VERSION"));
/// The ClickHouse version that the client reports. 10 is also the line feed that an older HTTP port waits for.
const VERSION: [u64; 2] = [22, 10];
const PATCH: u64 = 1;

/// An insert must be stored when it returns, and visible to the next query.
pub(super) const SETTINGS: [(&str, &str); 4] = [
    ("async_insert", "0"),
    ("insert_distributed_sync", "1"),
    ("select_sequential_consistency", "1"),
    ("send_logs_level", "none"),
];

const HELLO: u64 = 0;
const QUERY: u64 = 1;
const DATA: u64 = 2;
const INITIAL_QUERY: u64 = 1;
const TCP_INTERFACE: u64 = 1;
const STAGE_COMPLETE: u64 = 2;
const COMPRESSED: u64 = 1;
/// Precedes a block on the wire: it holds no overflow rows, and belongs to no bucket.
const BLOCK_INFO: &[u8] = &[1, 0, 2, 0xff, 0xff, 0xff, 0xff, 0];

#[derive(Default)]
struct Packet(Vec<u8>);

impl Packet {
    fn numbers(&mut self, numbers: &[u64]) -> &mut Self {
        numbers.iter().for_each(|number| encode_varint(*number, &mut self.0));
        self
    }

    fn texts(&mut self, texts: &[&str]) -> &mut Self {
        for text in texts {
            self.numbers(&[text.len() as u64]).0.extend_from_slice(text.as_bytes());
        }
        self
    }
}

/// The login, without a default database.
pub(super) fn hello(user: &str, password: &str) -> Vec<u8> {
    let mut packet = Packet::default();
    packet.numbers(&[HELLO]).texts(&[CLIENT]).numbers(&VERSION).numbers(&[REVISION]);
    packet.texts(&["", user, password]);
    packet.0
}

/// A statement. The server assigns its id, and starts once [`end_of_data`] follows.
pub(super) fn query(sql: &str, revision: u64) -> Vec<u8> {
    let mut packet = Packet::default();
    // The id, then the user, id and address of the initial query, which the server fills in.
    packet.numbers(&[QUERY]).texts(&[""]).numbers(&[INITIAL_QUERY]).texts(&["", "", "0.0.0.0:0"]);
    // The system user, host and client, then the quota key.
    packet.numbers(&[TCP_INTERFACE]).texts(&["", "localhost", CLIENT]);
    packet.numbers(&VERSION).numbers(&[REVISION]).texts(&[""]);
    if revision >= WITH_DISTRIBUTED_DEPTH {
        packet.numbers(&[1]);
    }
    packet.numbers(&[PATCH]);
    if revision >= WITH_TRACE_CONTEXT {
        packet.numbers(&[0]);
    }
    if revision >= WITH_SETTINGS_AS_TEXT {
        for (name, value) in SETTINGS {
            // Without flags, a server ignores a setting that it does not know.
            packet.texts(&[name]).numbers(&[0]).texts(&[value]);
        }
    }
    // The end of the settings.
    packet.texts(&[""]);
    if revision >= WITH_CLUSTER_SECRET {
        packet.texts(&[""]);
    }
    packet.numbers(&[STAGE_COMPLETE, COMPRESSED]).texts(&[sql]);
    packet.0
}

/// A block of rows for the running insert.
pub(super) fn data(block: &[u8]) -> anyhow::Result<Vec<u8>> {
    let mut packet = Packet::default();
    frame::compress(&[BLOCK_INFO, block].concat(), &mut packet.numbers(&[DATA]).texts(&[""]).0)?;
    Ok(packet.0)
}

pub(super) fn end_of_data() -> anyhow::Result<Vec<u8>> {
    data(block::EMPTY)
}
