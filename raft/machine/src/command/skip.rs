//! Skips the numbers that a lost part of the log may have given out.

/// Makes all later revisions, checkpoint versions, session and message ids, consumer epochs and fencing tokens exceed those of
/// any other continuation of this log. The feed of changes counts as compacted. → [`Reply::Done`](super::Reply::Done)
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct SkipNumbers {
    /// The Unix time in milliseconds. The numbers continue from it in microseconds, which no group can outrun. They stay
    /// below 2^53, so that readers of JSON keep them exact.
    #[prost(uint64, tag = "1")]
    pub now_ms: u64,
}
