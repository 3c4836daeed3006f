//! Compares the trees from our tokenizer with those from html5ever's. `DOLOMEDES_HTML_DIR` adds the pages below a directory.

use std::path::{Path, PathBuf};

use html5ever::{
    TokenizerResult,
    tokenizer::{BufferQueue, Tokenizer, TokenizerOpts},
};

use super::*;

const PIECES: &str = "<|>|</|/>|/|=|\"|'| |\n|\r|\r\n|\t|\x0c|\0|-|--|!|?|]|]]>|a|B|é|\u{feff}|;|&|&amp|&amp;|&notit;|&copy=|&#|&#x|\
    &#13;|&#10|&#0;|&#x80|&#xd800;|&acE;|<!|<!--|-->|--!>|<?|<![CDATA[|<!DOCTYPE|<!doctype html>| PUBLIC |<a|<A href=| id=| ID|</a|<p>|</p>|\
    <b>|</b>|<br/>|<pre>|<table>|<tr>|<td>|<colgroup>|</table>|<select>|<option>|<form>|</form>|<template>|</template>|<svg>|</svg>|<math>|<mi>|\
    <foreignObject>|<script>|<script/>|<script|</script>|</SCRIPT|<style>|</style>|<title>|</title>|</title|<textarea>|</textarea>|<xmp>|\
    <noscript>|<plaintext>|<frameset>|<head>|</head>|<body|</body>|</html>|<meta charset=utf-8>";

/// The nodes in document order, with `None` for the end of each.
fn nodes(html: &Html) -> impl Iterator<Item = Option<&Node>> {
    html.tree.root().traverse().map(|edge| match edge {
        Edge::Open(node) => Some(node.value()),
        Edge::Close(_) => None,
    })
}

fn trees_are_equal(text: &str, syntax: Syntax) -> bool {
    let guard = Guard::new(syntax);
    tokens::feed(text, &guard, || true).unwrap();
    let ours = guard.builder.sink.finish();

    let tokenizer =
        Tokenizer::new(Guard::new(syntax), TokenizerOpts { discard_bom: false, ..Default::default() });
    let input = BufferQueue::default();
    input.push_back(text.into());
    while !matches!(tokenizer.feed(&input), TokenizerResult::Done) {}
    tokenizer.end();
    let theirs = tokenizer.sink.builder.sink.finish();
    ours.quirks_mode == theirs.quirks_mode && nodes(&ours).eq(nodes(&theirs))
}

fn pages_below(directory: &Path, pages: &mut Vec<PathBuf>) {
    for entry in directory.read_dir().unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            pages_below(&path, pages);
        } else if path.is_file() && path.extension().is_some_and(|it| it == "html") {
            pages.push(path);
        }
    }
}

#[test]
fn trees_equal_those_of_html5ever() {
    let pieces: Vec<&str> = PIECES.split('|').collect();
    for seed in 0..200_000 {
        let mut random = fastrand::Rng::with_seed(seed);
        let text: String = (0..random.usize(..24)).map(|_| pieces[random.usize(..pieces.len())]).collect();
        let syntax = if seed % 8 == 0 { Syntax::Xml } else { Syntax::Html };
        assert!(trees_are_equal(&text, syntax), "{syntax:?} {text:?}");
    }
    assert!(trees_are_equal(&format!("<p{}>text", " a b".repeat(2_000)), Syntax::Html));

    if let Some(directory) = std::env::var_os("DOLOMEDES_HTML_DIR") {
        let mut pages = Vec::new();
        pages_below(directory.as_ref(), &mut pages);
        assert!(!pages.is_empty());
        eprintln!("comparing {} pages", pages.len());
        pages.retain(|path| {
            !trees_are_equal(&String::from_utf8_lossy(&std::fs::read(path).unwrap()), Syntax::Html)
        });
        assert!(pages.is_empty(), "{pages:?}");
    }
}
