//! Writes GitHub Flavored Markdown from a stream of words, spans and blocks. Separators and markers wait for the next word, so
//! that empty elements leave nothing behind.

use std::rc::Rc;

/// Block quotes and list items that are indented. Deeper ones continue at this level.
const MAX_INDENT: usize = 96;

/// The separator before the next word. The largest pending one wins.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Break {
    #[default]
    None,
    Space,
    /// Within a paragraph.
    Line,
    /// Between the items of a list.
    Item,
    Paragraph,
}

/// Where the output goes. Only a document has more than one line.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Place {
    #[default]
    Document,
    Heading,
    Cell,
}

/// Emphasis, a link or an HTML tag around words.
struct Span {
    open: &'static str,
    /// Shared, because each cell of a table inherits the link around it.
    close: Rc<str>,
    /// The offset of `open`, once it is written.
    start: Option<usize>,
    /// Its element has ended, but the next word may continue it.
    has_ended: bool,
}

impl Span {
    /// Such a delimiter counts only if it does not stand between a letter and punctuation.
    fn is_emphasis(&self) -> bool {
        self.open.starts_with(['*', '~'])
    }
}

#[derive(Default)]
pub(super) struct Writer {
    out: String,
    pub place: Place,
    pending: Break,
    /// What begins each line, and what begins the next one instead if it starts a list item.
    prefix: String,
    first_prefix: String,
    /// The length of the prefix that the last line and the next one share.
    shared_prefix: usize,
    line_start: usize,
    spans: Vec<Span>,
    /// The text of a code span that is not written yet.
    code: String,
}

impl Writer {
    pub(super) fn new(place: Place) -> Self {
        Self { place, pending: Break::Paragraph, ..Self::default() }
    }

    pub(super) fn len(&self) -> usize {
        self.out.len() + self.code.len()
    }

    pub(super) fn finish(mut self) -> String {
        self.close_spans(0, ' ');
        self.out
    }

    pub(super) fn separate(&mut self, by: Break) {
        // Two line breaks in a row are how many pages end a paragraph.
        let is_double = by == Break::Line && self.pending == Break::Line;
        self.pending = if is_double { Break::Paragraph } else { self.pending.max(by) };
    }

    /// As [`Self::separate`] before a block, which needs no blank line if it begins a list item.
    pub(super) fn open_block(&mut self, by: Break) {
        if self.first_prefix == self.prefix {
            self.pending = self.pending.max(by);
        }
    }

    /// Continues the link that is open in `outer`, as around a heading.
    pub(super) fn inherit_link(&mut self, outer: &Self) {
        if let Some(link) = outer.spans.iter().find(|span| span.open == "[" && !span.has_ended) {
            self.start_span(link.open, link.close.clone());
        }
    }

    /// Separates two items by one line, whatever the first one ended in.
    pub(super) fn next_item(&mut self) {
        self.pending = Break::Item;
    }

    /// Starts a block quote or list item, and returns what [`Self::outdent`] needs.
    pub(super) fn indent(&mut self, marker: &str) -> usize {
        let length = self.prefix.len();
        if length < MAX_INDENT {
            self.first_prefix.push_str(marker);
            self.prefix.extend(marker.chars().map(|c| if c == '>' { c } else { ' ' }));
        }
        length
    }

    pub(super) fn outdent(&mut self, length: usize) {
        self.prefix.truncate(length);
        self.first_prefix.truncate(length);
        self.shared_prefix = self.shared_prefix.min(length);
    }

    /// Returns whether the span was started, and so has to be ended. Markdown cannot nest two of a kind.
    pub(super) fn start_span(&mut self, open: &'static str, close: Rc<str>) -> bool {
        if self.spans.iter().any(|span| span.open == open && !span.has_ended) {
            return false;
        }
        let ended = self.spans.iter().position(|span| span.has_ended).unwrap_or(self.spans.len());
        match self.spans.get_mut(ended) {
            // `**a****b**` would not be bold.
            Some(span) if span.open == open && span.is_emphasis() && self.pending == Break::None => {
                span.has_ended = false
            }
            _ => {
                self.close_spans(ended, if self.pending == Break::None { '[' } else { ' ' });
                self.spans.push(Span { open, close, start: None, has_ended: false });
            }
        }
        true
    }

    pub(super) fn end_span(&mut self) {
        self.spans
            .iter_mut()
            .rev()
            .find(|span| !span.has_ended)
            .into_iter()
            .for_each(|span| span.has_ended = true);
    }

    pub(super) fn text(&mut self, text: &str, is_code: bool) {
        for (index, word) in text.split(|c: char| c.is_ascii_whitespace()).enumerate() {
            if index > 0 {
                self.pending = self.pending.max(Break::Space);
            }
            let Some(first) = word.chars().next() else { continue };
            if !is_code {
                self.begin_word(first);
                self.escaped(word);
            } else if self.is_settled() && self.pending <= Break::Space && !self.code.is_empty() {
                let space = if std::mem::take(&mut self.pending) == Break::Space { " " } else { "" };
                self.code.extend([space, word]);
            } else {
                self.begin_word('`');
                self.code.push_str(word);
            }
        }
    }

    /// Writes Markdown within a line.
    pub(super) fn raw(&mut self, markdown: &str) {
        self.begin_word('!');
        self.out.push_str(markdown);
    }

    /// Writes the lines of a block. No span reaches into it.
    pub(super) fn lines<'a>(&mut self, lines: impl IntoIterator<Item = &'a str>, limit: usize) {
        self.open_block(Break::Paragraph);
        for line in lines {
            if self.len() > limit {
                break;
            }
            self.new_line();
            self.out.push_str(line);
            self.pending = Break::Item;
        }
        self.pending = Break::Paragraph;
    }

    fn is_settled(&self) -> bool {
        self.spans.iter().all(|span| span.start.is_some() && !span.has_ended)
    }

    fn begin_word(&mut self, first: char) {
        let is_settled = self.is_settled();
        if self.pending > Break::Space {
            self.new_line();
        } else {
            let has_space = std::mem::take(&mut self.pending) == Break::Space;
            if !is_settled || !self.code.is_empty() {
                let ended = self.spans.iter().position(|span| span.has_ended).unwrap_or(self.spans.len());
                self.close_spans(ended, if has_space { ' ' } else { first });
            }
            if has_space {
                self.out.push(' ');
            }
            if is_settled {
                return;
            }
        }
        self.open_spans(first);
    }

    fn open_spans(&mut self, first: char) {
        let unopened = self.spans.iter().position(|span| span.start.is_none()).unwrap_or(self.spans.len());
        let (follows_letter, last) =
            (self.out.ends_with(char::is_alphanumeric), self.spans.len().saturating_sub(1));
        for (index, span) in self.spans.iter_mut().enumerate().skip(unopened) {
            let is_inert = follows_letter && index == unopened && (index < last || !first.is_alphanumeric());
            if span.is_emphasis()
                && (is_inert || first.is_whitespace() || index == unopened && self.out.ends_with(['*', '~']))
            {
                span.start = Some(usize::MAX);
                continue;
            }
            // `![` would begin an image.
            if span.open == "[" && self.out.ends_with('!') {
                self.out.insert(self.out.len() - 1, '\\');
            }
            span.start = Some(self.out.len());
            self.out.push_str(span.open);
        }
    }

    /// Closes and removes the spans from `from` on. `next` is the character that will follow.
    fn close_spans(&mut self, from: usize, next: char) {
        self.suspend_spans(from, next);
        self.spans.truncate(from);
    }

    /// Closes the spans from `from` on, until the next word.
    fn suspend_spans(&mut self, from: usize, next: char) {
        self.flush_code();
        for (index, span) in self.spans.iter_mut().enumerate().skip(from).rev() {
            let Some(start) = span.start.take().filter(|start| *start != usize::MAX) else { continue };
            let is_inert =
                index == from && next.is_alphanumeric() && !self.out.ends_with(char::is_alphanumeric);
            if span.is_emphasis() && (is_inert || self.out.ends_with(char::is_whitespace)) {
                self.out.replace_range(start..start + span.open.len(), "");
            } else {
                self.out.push_str(&span.close);
            }
        }
    }

    fn flush_code(&mut self) {
        if self.code.is_empty() {
            return;
        }
        let fence = "`".repeat(longest_run(&self.code) + 1);
        let padding = if fence.len() > 1 { " " } else { "" };
        let code = if self.place == Place::Cell {
            self.code.replace('|', "\\|")
        } else {
            std::mem::take(&mut self.code)
        };
        self.out.extend([&fence, padding, &code, padding, &fence]);
        self.code.clear();
    }

    fn new_line(&mut self) {
        self.suspend_spans(0, ' ');
        self.spans.retain(|span| !span.has_ended);
        match (self.place, std::mem::take(&mut self.pending)) {
            _ if self.out.is_empty() => {}
            (Place::Heading, _) => self.out.push(' '),
            (Place::Cell, _) => self.out.push_str("<br>"),
            (_, Break::Paragraph) => {
                self.out.extend(["\n", self.prefix[..self.shared_prefix].trim_end(), "\n"])
            }
            (_, Break::Line) => self.out.push_str("  \n"),
            _ => self.out.push('\n'),
        }
        self.out.push_str(if self.place == Place::Document {
            &self.first_prefix
        } else {
            self.first_prefix.trim_start()
        });
        self.first_prefix.clone_from(&self.prefix);
        (self.shared_prefix, self.line_start) = (self.prefix.len(), self.out.len());
    }

    fn escaped(&mut self, word: &str) {
        let bytes = word.as_bytes();
        let is_alphanumeric =
            |at: Option<usize>| at.and_then(|at| bytes.get(at)).is_some_and(u8::is_ascii_alphanumeric);
        let mut copied = 0;
        for (at, byte) in bytes.iter().enumerate().filter(|(_, byte)| byte.is_ascii_punctuation()) {
            // What the line has so far, if it is short enough to be a list's number.
            let line = || {
                self.out
                    .get(self.line_start..)
                    .filter(|line| self.place == Place::Document && line.len() + at <= 9)
            };
            let needs_escape = match byte {
                b'\\' | b'*' | b'`' | b'[' | b']' | b'<' | b'~' | b'|' => true,
                b'_' => !is_alphanumeric(at.checked_sub(1)) || !is_alphanumeric(Some(at + 1)),
                b'&' => {
                    bytes.get(at + 1).is_none_or(|_| bytes[at..].iter().take(34).any(|byte| *byte == b';'))
                        && bytes.len() > 1
                }
                b'#' if self.place == Place::Heading => at == 0,
                b'#' | b'>' | b'-' | b'+' | b'=' | b':' => at == 0 && line() == Some(""),
                b'.' | b')' => {
                    at + 1 == bytes.len()
                        && line().is_some_and(|line| {
                            line.len() + at > 0
                                && line
                                    .bytes()
                                    .chain(bytes[..at].iter().copied())
                                    .all(|byte| byte.is_ascii_digit())
                        })
                }
                _ => false,
            };
            if needs_escape {
                self.out.extend([&word[copied..at], "\\"]);
                copied = at;
            }
        }
        self.out.push_str(&word[copied..]);
    }
}

/// The most backticks in a row.
pub(super) fn longest_run(code: &str) -> usize {
    if code.contains('`') { code.split(|c| c != '`').map(str::len).max().unwrap_or(0) } else { 0 }
}
