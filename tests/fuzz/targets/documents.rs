//! PDF and Office files, without the child process that confines their parsers in a crawl.

#![no_main]

// The parsers import their request and reply from that crate.
extern crate self as dolomedes_items;

mod archive;
#[path = "../../../node/items/src/documents.rs"]
mod documents;
#[path = "../../../node/convert/src/office/mod.rs"]
mod office;
#[path = "../../../node/convert/src/pdf/mod.rs"]
mod pdf;

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    let is_pdf = data.starts_with(b"%PDF");
    let request = documents::Request { is_pdf, markdown: data.len() % 3 != 0, main: data.len() % 2 == 0 };
    let _ = if is_pdf { pdf::parse(data, request) } else { office::parse(&archive::pack(data), request) };
});
