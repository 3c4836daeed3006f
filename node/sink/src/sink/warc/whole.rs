//! A self-contained WARC file, for upload.

use std::{
    convert::identity,
    io::{self, Write},
};

use super::{Members, SeenPayloads, WarcOptions, cdxj, record};
use crate::sink::batch::Record;

/// Writes the file `name` and returns its sorted index. Both are empty if no record has an exchange.
pub(in crate::sink) fn encode(name: &str, records: &[Record], file: &mut impl Write) -> io::Result<Vec<u8>> {
    let options = WarcOptions::default();
    let mut members = Members::new(options.level);
    let mut seen = SeenPayloads::new(options.seen_bytes);
    let mut index = Vec::new();
    let mut info_id = None;
    let mut offset = 0;
    for Record { envelope, capture, rendering, attachment, .. } in records {
        let Some(exchange) = &envelope.exchange else { continue };
        if info_id.is_none() {
            let (id, info) = record::warcinfo(name, exchange, &options.info);
            offset += members.write(&info, identity, |bytes| file.write_all(bytes))?;
            info_id = Some(id);
        }
        let (capture, attachment) = (capture.as_ref(), attachment.as_ref());
        for written in
            record::fetch(envelope, exchange, capture, rendering, attachment, info_id.as_deref(), &mut seen)
        {
            let length = members.write(&written, identity, |bytes| file.write_all(bytes))?;
            if let Some(entry) = &written.entry {
                index.push(cdxj::line(entry, offset, length, name));
            }
            offset += length;
        }
    }
    index.sort_unstable();
    Ok(index.concat().into_bytes())
}
