#![no_main]

use dolomedes_document::sitemap;

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    let limits = sitemap::SitemapLimits { max_bytes: 64 << 10, max_entries: 8, max_loc_bytes: 64 };
    let mut entries = 0;
    let report = sitemap::read(data, None, None, &limits, &mut |found| {
        let sitemap::Found::Entry(entry) = found else { return };
        assert!(entry.loc.len() <= limits.max_loc_bytes);
        assert!(entry.priority.is_none_or(|priority| (0.0..=1.0).contains(&priority)));
        entries += 1;
    });
    assert!(report.entries == entries && entries <= limits.max_entries);
    std::hint::black_box(sitemap::is_sitemap(data));
});
