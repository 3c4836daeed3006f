//! The output of a crawl for one URL. [`PageRecord`] is its line in pages.jsonl. [`Envelope`] wraps that line in the spool, with
//! the [`Exchange`] for a WARC file and the data for crash recovery. This module only encodes; [`crate::sink`] writes.

mod envelope;
mod file;
mod large_body;

pub use dolomedes_results::record::*;

pub(crate) use self::large_body::read_block;
pub use self::{
    envelope::{Capture, Envelope, Exchange, Extras, Rendering, Truncated},
    file::{FILES_DIR, StoredFile},
    large_body::{Attachment, LargeBody, Payload},
};
