//! Every token of a document, for html5ever's tree builder. html5ever's own tokenizer reads tags character by character, because
//! its input may arrive in pieces. With the whole text at hand, the scanner finds the end of each token first.
//!
//! The tokens equal html5ever's, except that there are no parse errors and that text is split in other places.

use std::{borrow::Cow, cell::Cell};

use html5ever::{
    Attribute, LocalName, QualName, ns,
    tokenizer::{
        BufferQueue, Doctype, Tag, TagKind, Token, TokenSink, TokenSinkResult, TokenizerOpts, states::RawKind,
    },
};
use memchr::memchr;

use super::{
    Context, ElementSet, MAX_ATTRIBUTES, Syntax, TAG_NAME_END, Tokenizer, after, after_comment, char_ref,
    find, find_byte, raw_end, script_end, tokenized_name,
};

/// The limit on a tag's attributes if repeated names count. A stray quote makes attributes of all words of a long text.
const MAX_WRITTEN_ATTRIBUTES: usize = 16_384;
/// Lines are not counted.
const LINE: u64 = 1;

/// A tag has more than [`MAX_ATTRIBUTES`]. The document was ended before it.
#[derive(Debug)]
pub struct TooManyAttributes;

/// Passes the tokens of `text` to `sink` for as long as `wants_more`, and then ends the document.
pub fn feed(
    text: &str,
    sink: &impl TokenSink,
    wants_more: impl Fn() -> bool,
) -> Result<(), TooManyAttributes> {
    let text: Cow<'_, str> = match memchr(b'\r', text.as_bytes()) {
        Some(_) => text.replace("\r\n", "\n").replace('\r', "\n").into(),
        None => text.into(),
    };
    let mut scanner = Tokenizer::new(&text, Syntax::Html, ElementSet::default(), ElementSet::default());
    scanner.max_attributes = MAX_WRITTEN_ATTRIBUTES;
    let has_nul = memchr(0, text.as_bytes()).is_some();
    let mut feeder = Feeder { text: &text, scanner, sink, has_nul };
    let mut at = 0;
    while at < text.len() && wants_more() && !feeder.scanner.attributes_capped {
        at = feeder.next(at).unwrap_or(text.len());
    }
    feeder.emit(Token::EOFToken);
    sink.end();
    if feeder.scanner.attributes_capped { Err(TooManyAttributes) } else { Ok(()) }
}

/// A method that reads from a position returns the position after what it has read, or `None` if the document ends there.
struct Feeder<'a, S> {
    text: &'a str,
    scanner: Tokenizer<'a>,
    sink: &'a S,
    has_nul: bool,
}

impl<S: TokenSink> Feeder<'_, S> {
    fn emit(&self, token: Token) {
        // Only a start tag can change the tokenizer's state.
        let _ = self.sink.process_token(token, LINE);
    }

    fn next(&mut self, at: usize) -> Option<usize> {
        let bytes = self.text.as_bytes();
        match &bytes[at..] {
            [b'<', letter, ..] if letter.is_ascii_alphabetic() => self.tag(TagKind::StartTag, at + 1),
            [b'<', b'/', letter, ..] if letter.is_ascii_alphabetic() => self.tag(TagKind::EndTag, at + 2),
            [b'<', b'/', b'>', ..] => Some(at + 3),
            [b'<', b'/', _, ..] => Some(self.bogus_comment(at + 2)),
            [b'<', b'?', ..] => Some(self.bogus_comment(at + 1)),
            [b'<', b'!', b'-', b'-', ..] => Some(self.comment(at + 4)),
            [b'<', b'!', ..] => Some(self.declaration(at)),
            _ => {
                let end = find_byte(bytes, at + 1, b'<').unwrap_or(bytes.len());
                self.characters(&self.text[at..end], |text| char_ref::decode(text, Context::Text));
                Some(end)
            }
        }
    }

    /// Emits text in which NUL is left to the tree builder.
    fn characters(&self, mut text: &str, decode: impl Fn(&str) -> Cow<'_, str>) {
        while self.has_nul
            && let Some((before, rest)) = text.split_once('\0')
        {
            self.emit_text(&decode(before));
            self.emit(Token::NullCharacterToken);
            text = rest;
        }
        self.emit_text(&decode(text));
    }

    fn emit_text(&self, text: &str) {
        if !text.is_empty() {
            self.emit(Token::CharacterTokens(text.into()));
        }
    }

    fn without_nul<'t>(&self, text: &'t str) -> Cow<'t, str> {
        if self.has_nul { text.replace('\0', "\u{fffd}").into() } else { text.into() }
    }

    /// From the first letter of the name. Also reads the element's content, if that is not markup.
    fn tag(&mut self, kind: TagKind, at: usize) -> Option<usize> {
        let bytes = self.text.as_bytes();
        let name_end = find(bytes, at, TAG_NAME_END)?;
        let name = &self.text[at..name_end];
        let (end, self_closing) = self.scanner.rest_of_tag::<true>(bytes, name_end)?;
        let attrs = self.attributes();
        self.scanner.attributes_capped |= attrs.len() > MAX_ATTRIBUTES;
        if self.scanner.attributes_capped {
            return None;
        }
        let had_duplicate_attributes = attrs.len() < self.scanner.attributes.len();
        let tag = Tag { kind, name: local_name(name), self_closing, attrs, had_duplicate_attributes };
        let state = self.sink.process_token(Token::TagToken(tag), LINE);
        let close = match state {
            TokenSinkResult::RawData(RawKind::Rcdata | RawKind::Rawtext) => {
                raw_end(bytes, end, name.as_bytes())
            }
            TokenSinkResult::RawData(_) => script_end(bytes, end),
            TokenSinkResult::Plaintext => None,
            _ => return Some(end),
        };
        let content = &self.text[end..close.unwrap_or(bytes.len())];
        match state {
            TokenSinkResult::RawData(RawKind::Rcdata) => {
                self.emit_text(&char_ref::decode(content, Context::Text))
            }
            _ => self.emit_text(&self.without_nul(content)),
        }
        close
    }

    /// The first attribute of each name, up to one more than the limit.
    fn attributes(&self) -> Vec<Attribute> {
        let mut attributes: Vec<Attribute> =
            Vec::with_capacity(self.scanner.attributes.len().min(MAX_ATTRIBUTES));
        for written in self.scanner.attributes() {
            let name = local_name(written.raw_name);
            if attributes.len() <= MAX_ATTRIBUTES && attributes.iter().all(|known| known.name.local != name) {
                let value = written.value().as_ref().into();
                attributes.push(Attribute { name: QualName::new(None, ns!(), name), value });
            }
        }
        attributes
    }

    /// From after `<!--`.
    fn comment(&self, at: usize) -> usize {
        // The end of the input may cut the closing delimiter short.
        const ENDINGS: [&str; 5] = ["-->", "--!>", "--!", "--", "-"];
        let end = after_comment(self.text.as_bytes(), at);
        let content = match &self.text[at..end] {
            ">" | "->" => "",
            rest => ENDINGS.iter().find_map(|ending| rest.strip_suffix(ending)).unwrap_or(rest),
        };
        self.emit(Token::CommentToken(self.without_nul(content).as_ref().into()));
        end
    }

    fn bogus_comment(&self, at: usize) -> usize {
        let end = after(self.text.as_bytes(), at, b'>');
        let content = self.text[at..end].trim_end_matches('>');
        self.emit(Token::CommentToken(self.without_nul(content).as_ref().into()));
        end
    }

    /// From the `<` of a `<!` that does not open a comment.
    fn declaration(&self, at: usize) -> usize {
        const DOCTYPE: &str = "<!doctype";
        let rest = &self.text[at..];
        if rest.get(..DOCTYPE.len()).is_some_and(|start| start.eq_ignore_ascii_case(DOCTYPE)) {
            let end = after(self.text.as_bytes(), at, b'>');
            self.emit(Token::DoctypeToken(doctype(&self.text[at..end])));
            return end;
        }
        if let Some(section) = rest.strip_prefix("<![CDATA[")
            && self.sink.adjusted_current_node_present_but_not_in_html_namespace()
        {
            let (content, rest) = section.split_once("]]>").unwrap_or((section, ""));
            self.characters(content, |text| text.into());
            return self.text.len() - rest.len();
        }
        self.bogus_comment(at + 2)
    }
}

fn local_name(written: &str) -> LocalName {
    if written.bytes().any(|byte| byte == 0 || byte.is_ascii_uppercase()) {
        return tokenized_name(written).into();
    }
    written.into()
}

/// A doctype has many states and occurs once, so html5ever reads it.
fn doctype(declaration: &str) -> Doctype {
    struct Found(Cell<Doctype>);

    impl TokenSink for Found {
        type Handle = ();

        fn process_token(&self, token: Token, _line: u64) -> TokenSinkResult<()> {
            if let Token::DoctypeToken(doctype) = token {
                self.0.set(doctype);
            }
            TokenSinkResult::Continue
        }
    }

    let tokenizer = html5ever::tokenizer::Tokenizer::new(Found(Cell::default()), TokenizerOpts::default());
    let input = BufferQueue::default();
    input.push_back(declaration.into());
    let _ = tokenizer.feed(&input);
    tokenizer.end();
    tokenizer.sink.0.take()
}
