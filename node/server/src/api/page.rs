//! Pages of listings, bounded by count and by encoded size.

use dolomedes_storage::Result;

/// Bytes of the items of a page. With the reply's other fields, it fits the 4 MiB default of gRPC clients.
pub(super) const PAGE_BYTES: usize = (4 << 20) - 1_024;
/// Upper bound on the tag and length prefix of an item.
const FRAMING: usize = 5;
/// Items read at a time, so that little is read beyond the end of a page.
const STEP: usize = 32;

pub(super) struct Page<T> {
    pub items: Vec<T>,
    /// Whether further items may follow.
    pub more: bool,
}

/// The bytes that `item` takes in a reply.
pub(super) fn size(item: &impl prost::Message) -> usize {
    item.encoded_len() + FRAMING
}

/// Collects up to `limit` items. `read` returns up to the given number of items that follow the last one so far.
pub(super) fn fill<T: prost::Message>(
    limit: usize,
    mut read: impl FnMut(Option<&T>, usize) -> Result<Vec<T>>,
) -> Result<Page<T>> {
    let (mut items, mut bytes, mut more) = (Vec::new(), 0, true);
    while more && items.len() < limit {
        let wanted = STEP.min(limit - items.len());
        let found = read(items.last(), wanted)?;
        more = found.len() == wanted;
        for item in found {
            bytes += size(&item);
            if bytes > PAGE_BYTES && !items.is_empty() {
                return Ok(Page { items, more: true });
            }
            items.push(item);
        }
    }
    Ok(Page { items, more })
}
