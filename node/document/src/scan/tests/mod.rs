//! Tests extraction through its public API, with tables of cases and html5ever as the tokenizer's oracle.

mod charset;
mod content_type;
mod headers;
mod links;
mod oracle;
mod resolve;
mod tokenizer;
