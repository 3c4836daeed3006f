//! Converts scraper's HTML tree.

use ego_tree::iter::Edge;
use html5ever::local_name;
use scraper::{Html, Node};

use super::Result;
use super::tree::{Builder, Kind, Tree, plain, qualified};

pub(super) fn convert(html: &Html) -> Result<Tree> {
    let root = html.tree.root();
    // Room for about one attribute per node.
    let mut builder = Builder::new(Some(root.id()), html.tree.values().len() * 2)?;
    for edge in root.traverse() {
        match edge {
            Edge::Open(node) => {
                builder.html_id = Some(node.id());
                add(&mut builder, node.value())?;
            }
            Edge::Close(node) if node.value().is_element() => builder.close(),
            Edge::Close(_) => {}
        }
    }
    Ok(builder.finish())
}

fn add(builder: &mut Builder, node: &Node) -> Result<()> {
    match node {
        Node::Element(element) => {
            builder.open(element.name.clone())?;
            for (name, value) in &element.attrs {
                let local = if name.prefix.is_some() { qualified(name).into() } else { name.local.clone() };
                builder.attribute(plain(local), value, name.local == local_name!("id"))?;
            }
            Ok(())
        }
        Node::Text(text) => builder.text(text),
        Node::Comment(comment) => builder.push(Kind::Comment, plain(""), comment),
        Node::ProcessingInstruction(node) => {
            builder.push(Kind::Instruction, plain(&*node.target), &node.data)
        }
        // Skipping the fragment inside a `<template>` makes its content the element's children.
        Node::Document | Node::Fragment | Node::Doctype(_) => Ok(()),
    }
}
