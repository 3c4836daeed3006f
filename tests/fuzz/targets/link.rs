#![no_main]

#[path = "../../../netproto/fetch/src/link_header.rs"]
mod link_header;

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    let values = data.split(|byte| *byte == b'\n').flat_map(http::HeaderValue::from_bytes);
    let links = link_header::links(&values.map(|value| (http::header::LINK, value)).collect());
    assert!(links.len() <= link_header::MAX_LINKS && links.iter().all(|link| !link.rels.is_empty()));
});
