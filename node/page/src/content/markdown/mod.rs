//! Converts a view to GitHub Flavored Markdown. It recurses, which the depth limit of the tree allows.

mod writer;

use std::rc::Rc;

use ego_tree::iter::Edge;
use scraper::Node;

use self::writer::{Break, Place, Writer, longest_run};
use super::grid::Grid;
use super::view::{Ref, View};
use super::{Gap, formula, marks, markup, tag};
use crate::budget::MAX_OUTPUT;
use crate::document::Document;
use crate::html::attribute;

/// Places in all tables of a page. Further tables become paragraphs.
const MAX_SLOTS: usize = 1 << 20;
/// Bytes per page that cells with `rowspan` or `colspan` repeat. Further places stay empty.
const MAX_REPEATED: usize = 4 << 20;
const TOO_REPETITIVE: &str = "cells that span several places repeat over 4 MiB, so further places are empty; the format `html` keeps them";
const TOO_SLOW: &str =
    "the page exceeded the work limit, so further tables became paragraphs; the format `html` keeps them";

pub(super) fn render(document: &Document<'_>, view: &View<'_>) -> String {
    let mut converter = Converter {
        document,
        view,
        out: Writer::new(Place::Document),
        in_code: false,
        numbered_until: None,
        room: MAX_OUTPUT + 1,
        slots: MAX_SLOTS,
        repeatable: MAX_REPEATED,
    };
    converter.node(view.root);
    converter.out.finish()
}

struct Converter<'a, 'd> {
    document: &'a Document<'d>,
    view: &'a View<'a>,
    out: Writer,
    in_code: bool,
    /// The length of the output after the last list that was numbered with full stops.
    numbered_until: Option<usize>,
    /// What is left of the limits. The caller truncates an output that is too large.
    room: usize,
    slots: usize,
    repeatable: usize,
}

impl<'a> Converter<'a, '_> {
    fn children(&mut self, node: Ref<'a>) {
        let view = self.view;
        view.children(node).for_each(|child| self.node(child));
    }

    fn node(&mut self, node: Ref<'a>) {
        let name = match node.value() {
            _ if self.out.len() >= self.room => return,
            Node::Text(text) => return self.out.text(text, self.in_code),
            other => tag(other),
        };
        let is_document = self.out.place == Place::Document;
        if let Some(formula) = formula::of(node) {
            return self.formula(&formula);
        }
        if let Some(mark) = marks::of(node).filter(|_| name != "img" || self.destination(node).is_none()) {
            if name == "input" {
                self.out.raw(mark)
            } else {
                self.out.text(mark, false)
            }
            return self.out.separate(Break::Space);
        }
        match name {
            "a" => self.link(node),
            "img" => self.image(node),
            "br" => self.out.separate(Break::Line),
            "b" | "strong" if !self.in_code => self.span(node, "**", "**".into()),
            "i" | "em" if !self.in_code => self.span(node, "*", "*".into()),
            "del" | "s" | "strike" => self.span(node, "~~", "~~".into()),
            "sup" => self.span(node, "<sup>", "</sup>".into()),
            "sub" => self.span(node, "<sub>", "</sub>".into()),
            "code" | "kbd" | "samp" | "tt" => {
                let outer = std::mem::replace(&mut self.in_code, true);
                self.children(node);
                self.in_code = outer;
            }
            "pre" | "xmp" | "plaintext" | "listing" => self.code_block(node),
            "hr" if is_document => self.out.lines(["* * *"], self.room),
            "h1" | "h2" | "h3" | "h4" | "h5" | "h6" if is_document => {
                self.heading(node, usize::from(name.as_bytes()[1] - b'0'))
            }
            "blockquote" if is_document => {
                self.out.separate(Break::Paragraph);
                self.indented(node, "> ");
                self.out.separate(Break::Paragraph);
            }
            "ul" | "ol" | "menu" if self.out.place != Place::Heading => self.list(node, name == "ol"),
            "table" if is_document => self.table(node),
            _ => self.block(node),
        }
    }

    fn formula(&mut self, formula: &formula::Formula) {
        let text = formula.delimited();
        match self.out.place {
            Place::Document if formula.is_block => self.out.lines([&*text], self.room),
            Place::Cell => self.out.raw(&text.replace('|', "\\|")),
            _ => self.out.raw(&text),
        }
    }

    fn block(&mut self, node: Ref<'a>) {
        let separator = match Gap::at(node) {
            Gap::None => Break::None,
            Gap::Space => Break::Space,
            Gap::Cell | Gap::Line => Break::Paragraph,
        };
        self.out.open_block(separator);
        self.children(node);
        self.out.separate(separator);
    }

    fn span(&mut self, node: Ref<'a>, open: &'static str, close: Rc<str>) {
        let is_started = self.out.start_span(open, close);
        self.children(node);
        if is_started {
            self.out.end_span();
        }
    }

    /// The `](URL)` of a link or image.
    fn destination(&self, node: Ref<'a>) -> Option<String> {
        let url = markup::target(node.value(), self.document)?;
        let mut destination = String::with_capacity(url.as_str().len() + 4);
        destination.push_str("](");
        for c in url.as_str().chars() {
            match c {
                ' ' => destination.push_str("%20"),
                '(' | ')' | '<' | '|' | '\\' | '`' => destination.extend(['\\', c]),
                '&' if url.as_str().contains(';') => destination.push_str("\\&"),
                _ => destination.push(c),
            }
        }
        Some(destination + ")")
    }

    fn link(&mut self, node: Ref<'a>) {
        match self.destination(node) {
            Some(destination) => self.span(node, "[", destination.into()),
            None => self.children(node),
        }
    }

    fn image(&mut self, node: Ref<'a>) {
        let Some(destination) = self.destination(node) else { return };
        let mut alt = Writer::new(Place::Heading);
        alt.text(attribute(node.value(), "alt").unwrap_or_default(), false);
        self.out.raw(&format!("![{}{destination}", alt.finish()));
    }

    /// The children of `node` on one line.
    fn inline(&mut self, node: Ref<'a>, place: Place) -> String {
        let (mut line, room) = (Writer::new(place), self.room);
        line.inherit_link(&self.out);
        let outer = std::mem::replace(&mut self.out, line);
        self.room = room.saturating_sub(outer.len());
        self.children(node);
        self.room = room;
        std::mem::replace(&mut self.out, outer).finish()
    }

    fn heading(&mut self, node: Ref<'a>, level: usize) {
        let text = self.inline(node, Place::Heading);
        if !text.is_empty() {
            self.out.lines([&*format!("{} {text}", "#".repeat(level))], self.room);
        }
    }

    fn indented(&mut self, node: Ref<'a>, marker: &str) {
        let outer = self.out.indent(marker);
        self.children(node);
        self.out.outdent(outer);
    }

    fn list(&mut self, node: Ref<'a>, is_ordered: bool) {
        let stated = |node: Ref<'_>, name| {
            attribute(node.value(), name)
                .and_then(|value| value.trim().parse::<u32>().ok())
                .filter(|it| *it < 100_000_000)
        };
        let (view, mut number) = (self.view, stated(node, "start").unwrap_or(1));
        // Only a list that starts at 1 may directly follow the text of an item.
        let is_nested = node.parent().is_some_and(|parent| tag(parent.value()) == "li") && number == 1;
        self.out.open_block(if is_nested { Break::Item } else { Break::Paragraph });
        // Only another delimiter keeps a numbered list from continuing the one before it.
        let delimiter = if self.numbered_until == Some(self.out.len()) { ')' } else { '.' };
        let (mut after_item, mut marker) = (None, String::new());
        for child in view.children(node) {
            if tag(child.value()) != "li" {
                // Editors put a sublist next to its item instead of into it.
                let outer =
                    self.out.indent(&" ".repeat(if child.value().is_element() { marker.len() } else { 0 }));
                self.node(child);
                self.out.outdent(outer);
                continue;
            }
            number = stated(child, "value").unwrap_or(number);
            let before = self.out.len();
            if after_item == Some(before) {
                self.out.next_item();
            } else {
                self.out.open_block(Break::Item);
            }
            marker = if is_ordered { format!("{number}{delimiter} ") } else { "- ".to_owned() };
            self.indented(child, &marker);
            self.out.separate(Break::Paragraph);
            after_item = Some(self.out.len()).filter(|after| *after > before || after_item == Some(before));
            number += 1;
        }
        self.numbered_until = (is_ordered && delimiter == '.').then_some(self.out.len());
        self.out.separate(Break::Paragraph);
    }

    fn code_block(&mut self, node: Ref<'a>) {
        let mut code = String::new();
        for edge in self.view.traverse(node) {
            let (Edge::Open(inner) | Edge::Close(inner)) = edge;
            match (edge, inner.value()) {
                (Edge::Open(_), Node::Text(text)) => code.push_str(text),
                (Edge::Open(_), other) if tag(other) == "br" => code.push('\n'),
                (_, other)
                    if Gap::around(tag(other)) == Gap::Line && !code.is_empty() && !code.ends_with('\n') =>
                {
                    code.push('\n')
                }
                _ => {}
            }
        }
        let code = code.replace('\r', "\n");
        let lines = code.trim_end().trim_start_matches('\n').lines();
        if self.out.place != Place::Document {
            for line in lines {
                // Each line repeats a link around the block.
                if self.out.len() >= self.room {
                    break;
                }
                self.out.open_block(Break::Item);
                self.out.text(line, true);
            }
            self.out.separate(Break::Paragraph);
        } else if !code.trim().is_empty() {
            let fence = "`".repeat(longest_run(&code).max(2) + 1);
            let opening = format!("{fence}{}", language(node).unwrap_or_default());
            self.out.lines([&*opening].into_iter().chain(lines).chain([&*fence]), self.room);
        }
    }

    fn table(&mut self, node: Ref<'a>) {
        let Some(grid) = Grid::of_data(self.view, node, self.slots, &self.document.work) else {
            if self.document.work.check().is_err() {
                self.document.note(TOO_SLOW);
            }
            return self.block(node);
        };
        self.slots -= grid.rows.len() * grid.width;
        let view = self.view;
        view.children(node)
            .filter(|child| tag(child.value()) == "caption")
            .for_each(|caption| self.block(caption));
        let room = self.room;
        let mut cells = Vec::with_capacity(grid.cells.len());
        for cell in &grid.cells {
            let text = self.inline(*cell, Place::Cell);
            self.room = self.room.saturating_sub(text.len());
            cells.push((text, false));
        }
        self.room = room;
        if cells.iter().all(|(text, _)| text.is_empty()) {
            return;
        }
        let mut lines: Vec<String> =
            grid.rows.iter().map(|row| self.row(row, grid.width, &mut cells)).collect();
        if !grid.has_header() {
            lines.insert(0, "|  ".repeat(grid.width) + "|");
        }
        lines.insert(1, "| - ".repeat(grid.width) + "|");
        self.out.lines(lines.iter().map(String::as_str), self.room);
    }

    /// A cell that spans several places is written in each. `cells`: their text, and whether it was written before.
    fn row(&mut self, row: &[Option<usize>], width: usize, cells: &mut [(String, bool)]) -> String {
        let mut line = String::new();
        for column in 0..width {
            line.push_str("| ");
            if let Some((text, is_repeat)) =
                row.get(column).copied().flatten().and_then(|cell| cells.get_mut(cell))
            {
                let left = if std::mem::replace(is_repeat, true) {
                    self.repeatable.checked_sub(text.len())
                } else {
                    Some(self.repeatable)
                };
                if left.is_none() {
                    self.document.note(TOO_REPETITIVE);
                }
                line.push_str(left.map_or("", |_| text));
                self.repeatable = left.unwrap_or(0);
            }
            line.push(' ');
        }
        line + "|"
    }
}

/// The language of a code block, as the common highlighters name it on the block, its `code` or its wrappers.
fn language(block: Ref<'_>) -> Option<&str> {
    const PREFIXES: [&str; 5] = ["language-", "lang-", "highlight-source-", "highlight-", "brush:"];
    let code = block.children().find(|child| tag(child.value()) == "code");
    let mut names = code.into_iter().chain([block]).chain(block.ancestors().take(2)).flat_map(|node| {
        let class = attribute(node.value(), "class").unwrap_or_default();
        let prefixed = class
            .split_ascii_whitespace()
            .filter_map(|name| PREFIXES.iter().find_map(|prefix| name.strip_prefix(prefix)));
        let following = ["brush: ", "sourceCode "]
            .into_iter()
            .filter_map(|word| class.split_once(word)?.1.split([' ', ';']).next());
        let stated =
            ["data-lang", "data-language"].into_iter().filter_map(move |name| attribute(node.value(), name));
        stated
            .chain(prefixed)
            .chain(following)
            .chain((class.split(' ').next() == Some("rust")).then_some("rust"))
    });
    let is_name = |name: &&str| {
        (1..=32).contains(&name.len())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || "+#-_.".contains(c))
    };
    names.find(is_name).filter(|name| !matches!(*name, "default" | "none" | "text" | "plaintext"))
}
