//! Reads saved pages for `tests/python/scores`, which scores typed items and fits their weights.
//!
//! Each line of the input is a JSON object with `url`, `kind`, `html`, and perhaps a file of `weights`. Each line of the output has the
//! `item`, and the `micros` that it took. With `weights`, it also has the `candidates`.

#![allow(clippy::print_stdout, clippy::unwrap_used, clippy::disallowed_methods, missing_docs)]

use std::time::Instant;

use dolomedes_document::scan::ContentType;
use dolomedes_page::document::{Document, Page, Storage};
use dolomedes_page::typed::Extract;
use dolomedes_page::weigh::{Study, Weights};
use serde::Deserialize;
use serde_json::json;

#[derive(Deserialize)]
struct Saved {
    url: String,
    kind: String,
    html: String,
    weights: Option<String>,
}

fn main() {
    let content_type = ContentType::parse("text/html; charset=utf-8");
    for line in std::io::stdin().lines() {
        let saved: Saved = serde_json::from_str(&line.unwrap()).unwrap();
        let url = saved.url.parse().unwrap();
        let weights = saved.weights.map(|path| Weights::parse(&std::fs::read_to_string(path).unwrap()));
        let study = Study { weights, ..Study::default() };
        let storage = Storage::default();
        let page = Page { url: &url, content_type: content_type.as_ref(), body: saved.html.as_bytes() };
        let mut document = Document::new(page, &storage);
        document.study = study.weights.is_some().then_some(&study);

        document.html();
        let start = Instant::now();
        let item = document.typed_item(Extract::parse(&saved.kind).unwrap());
        let micros = start.elapsed().as_micros();
        println!("{}", json!({"item": item, "micros": micros, "candidates": study.candidates}));
    }
}
