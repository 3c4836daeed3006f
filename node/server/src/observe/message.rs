//! Carries a producer's trace context to the consumers of a queue.
//!
//! The state machine treats payloads as opaque, so the API stores the context in front of the payload and removes it on
//! delivery: [`MAGIC`], one length byte, the `traceparent`. Messages without a context are stored as they are.

use bytes::Bytes;
use dolomedes_netproto::wire::v1;
use dolomedes_raft::machine::limits::PAYLOAD_BYTES;
use dolomedes_telemetry::traces;

/// Long and random enough that no payload stored by an earlier release starts with it. The last byte is the version.
const MAGIC: &[u8] = b"\xff\x9d\x41\xe7\x0b\xc2\x58\xa6\x13\xf4\x7e\x85\xd9\x2c\xb0\x6a\x01";

/// The trace context of a Put call or stream.
#[derive(Clone)]
pub(crate) struct MessageContext {
    /// Empty if there is none.
    traceparent: String,
}

impl MessageContext {
    /// The context of the call that this task serves.
    pub(crate) fn current() -> Self {
        let context = traces::current();
        Self { traceparent: context.as_ref().map_or_default(traces::traceparent) }
    }

    /// Adds the context to every message that has room for it.
    pub(crate) fn attach(&self, mut request: v1::PutRequest) -> v1::PutRequest {
        for message in &mut request.messages {
            message.payload = join(&self.traceparent, std::mem::take(&mut message.payload));
        }
        request
    }
}

fn join(traceparent: &str, payload: Bytes) -> Bytes {
    let fits = MAGIC.len() + 1 + traceparent.len() + payload.len() <= PAYLOAD_BYTES;
    let traceparent = if fits { traceparent } else { "" };
    if traceparent.is_empty() && !payload.starts_with(MAGIC) {
        return payload;
    }
    [MAGIC, &[traceparent.len() as u8], traceparent.as_bytes(), &payload].concat().into()
}

/// Splits a stored payload into the `traceparent`, which may be empty, and the producer's payload.
pub(crate) fn split_payload(stored: Bytes) -> (String, Bytes) {
    let split = || {
        let (&length, rest) = stored.strip_prefix(MAGIC)?.split_first()?;
        let (traceparent, payload) = rest.split_at_checked(length.into())?;
        Some((str::from_utf8(traceparent).ok()?.to_owned(), stored.slice_ref(payload)))
    };
    split().unwrap_or((String::new(), stored))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_payload_round_trips() {
        for payload in [Bytes::new(), "text".into(), MAGIC.into(), join("inner", "text".into())] {
            for context in ["", "context"] {
                assert_eq!(split_payload(join(context, payload.clone())), (context.into(), payload.clone()));
            }
        }
    }

    #[test]
    fn a_payload_without_context_or_room_is_stored_as_it_is() {
        let full = Bytes::from(vec![0; PAYLOAD_BYTES]);
        assert_eq!(join("context", full.clone()), full);
        assert_eq!(join("", "text".into()), "text");
    }
}
