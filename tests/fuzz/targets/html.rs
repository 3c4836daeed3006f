#![no_main]

use dolomedes_document::scan::{self, CharsetHints, ScanOptions, Syntax};
use url::Url;

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    let is_xml = data.len().is_multiple_of(4);
    let decoded = scan::decode(data, CharsetHints { is_xml, ..CharsetHints::default() });
    let syntax = if is_xml { Syntax::Xml } else { Syntax::Html };
    let options = ScanOptions { syntax, assets: true, agent: "dolomedes", max_links: 32 };
    let page = scan::scan(&decoded.text, &options);
    assert!(page.links.len() <= options.max_links.min(page.links_seen));
    let url = Url::parse("http://a.test/dir/page?q").unwrap();
    for link in scan::resolve(&page, &url, decoded.encoding).iter() {
        assert!(link.url.starts_with("http") && !link.url.contains('#'), "{}", link.url);
    }
});
