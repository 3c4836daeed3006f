//! A self-contained WARC file, for upload.

use std::{
    convert::identity,
    io::{self, Write},
};

use super::{Encoder, Fetch, WarcOptions};
use crate::sink::pipeline::batch::Record;

/// Writes the file `name` and returns its sorted index. Both are empty if no record has an exchange.
pub(in crate::sink) fn encode(name: &str, records: &[Record], file: &mut impl Write) -> io::Result<Vec<u8>> {
    let mut fetches = Vec::from_iter(records.iter().filter_map(Fetch::of));
    let mut encoder = Encoder::new(&WarcOptions::default());
    let mut index = encoder.append(&mut fetches, name, 0, identity, |bytes| file.write_all(bytes))?;
    index.sort_unstable();
    Ok(index.concat().into_bytes())
}
