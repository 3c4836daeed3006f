//! Runs rules on a page, for the targets that read rule files or what rules select.

use dolomedes_document::scan::ContentType;
use dolomedes_rules::{Page, Request, Results, RuleSet, STACK_BYTES, Visit, extract_visit};

pub(crate) fn with_page<T>(content_type: &str, body: &[u8], read: impl FnOnce(&Page<'_>) -> T) -> T {
    let url = "https://shop.test/list?page=1".parse().unwrap();
    let content_type = ContentType::parse(content_type);
    read(&Page { url: &url, content_type: content_type.as_ref(), body })
}

/// Runs on a thread with the least stack that the engine assumes, and checks the limit on its output.
pub(crate) fn extract(rules: &RuleSet, content_type: &str, body: &[u8]) -> Results {
    let run = |page: &Page<'_>| extract_visit(page, Visit::of(&Request::default()), Some(rules), None, false);
    let results = std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().stack_size(STACK_BYTES / 2);
        thread.spawn_scoped(scope, || with_page(content_type, body, run)).unwrap().join().unwrap()
    });
    let mut bytes = 0;
    for item in &results.extraction.items {
        bytes += serde_json::to_vec(&item.data).unwrap().len();
    }
    assert!(bytes <= 16 << 20);
    results
}
