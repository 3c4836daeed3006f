//! A self-contained WARC file in memory, for upload.

use super::{Members, SeenPayloads, WarcOptions, cdxj, record};
use crate::sink::batch::Record;

/// The file `name` and its sorted index. Both are empty if no record has an exchange.
pub(in crate::sink) fn encode(name: &str, records: &[Record]) -> std::io::Result<(Vec<u8>, Vec<u8>)> {
    let options = WarcOptions::default();
    let (mut members, mut seen) = (Members::new(options.level), SeenPayloads::new(options.seen_bytes));
    let (mut file, mut index, mut info_id) = (Vec::new(), Vec::new(), None);
    for Record { envelope, capture, rendering, .. } in records {
        let Some(exchange) = &envelope.exchange else { continue };
        if info_id.is_none() {
            let (id, info) = record::warcinfo(name, exchange, &options.info);
            file.extend_from_slice(members.member(&info.parts())?);
            info_id = Some(id);
        }
        for written in
            record::fetch(envelope, exchange, capture.as_ref(), rendering, info_id.as_deref(), &mut seen)
        {
            let member = members.member(&written.parts())?;
            if let Some(entry) = &written.entry {
                index.push(cdxj::line(entry, file.len() as u64, member.len() as u64, name));
            }
            file.extend_from_slice(member);
        }
    }
    index.sort_unstable();
    Ok((file, index.concat().into_bytes()))
}
