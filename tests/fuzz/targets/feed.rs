//! RSS, Atom and JSON Feed with their URL, charset and enclosures, and `llms.txt`.

#![no_main]

use dolomedes_document::sitemap::{self, Found, SitemapLimits};

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    let limits = SitemapLimits { max_bytes: 4 << 10, max_entries: 8, max_loc_bytes: 256 };
    let url = "http://a.test/blog/feed".parse().unwrap();
    let charset = [None, Some("utf-8"), Some("shift_jis")][data.len() % 3];
    let mut entries = 0;
    let report =
        sitemap::read(sitemap::after_notices(data), Some(&url), charset, &limits, &mut |found| {
            match found {
                Found::Entry(entry) => {
                    assert!(entry.loc.len() <= limits.max_loc_bytes);
                    entries += 1;
                }
                Found::Enclosure(address) => assert!(address.len() <= limits.max_loc_bytes),
                Found::Inline => {}
            }
        });
    assert_eq!(report.entries, entries);
    sitemap::markdown_links(&String::from_utf8_lossy(data)).for_each(drop);
});
