//! Parses XML with namespaces and internal entities.
//!
//! HTML entities and undeclared prefixes are accepted, because both faults are common. External DTDs, parameter entities and
//! attribute defaults are ignored, and a reference to an external entity is an error.

use std::borrow::Cow;
use std::collections::HashMap;
use std::fmt::Display;

use html5ever::{Namespace, QualName, ns};
use quick_xml::Reader;
use quick_xml::escape::resolve_xml_entity;
use quick_xml::events::{BytesRef, BytesStart, Event};

use super::tree::{Builder, Kind, Tree, plain, too_large};
use super::{Result, XPathError, is_space};

const MAX_ATTRIBUTES: usize = 1024;
const MAX_NAMESPACES: usize = 1024;
const MAX_ENTITY_DEPTH: usize = 16;
const MAX_ENTITY_BYTES: usize = 4 << 20;

pub(super) fn parse(source: &str) -> Result<Tree> {
    let mut source = Cow::Borrowed(source.trim_start_matches('\u{feff}'));
    if source.contains('\r') {
        source = source.replace("\r\n", "\n").replace('\r', "\n").into();
    }
    let mut parser = Parser {
        builder: Builder::new(None, 0)?,
        bindings: vec![("xml".into(), ns!(xml)), (String::new(), ns!())],
        scopes: Vec::new(),
        has_root: false,
        entities: HashMap::new(),
        id_attributes: HashMap::new(),
        expanded_bytes: 0,
    };
    let mut reader = Reader::from_str(&source);
    match parser.content(&mut reader, 0) {
        Ok(()) if parser.has_root => Ok(parser.builder.finish()),
        Ok(()) => Err(invalid("the document has no root element")),
        Err(XPathError::Xml { message, .. }) => {
            let read = source.bytes().take(reader.buffer_position() as usize);
            Err(XPathError::Xml { line: 1 + read.filter(|&byte| byte == b'\n').count(), message })
        }
        Err(error) => Err(error),
    }
}

/// [`parse`] corrects the line. The message is cut short because it may quote the document.
fn invalid(message: impl Display) -> XPathError {
    XPathError::Xml { line: 1, message: message.to_string().chars().take(200).collect() }
}

struct Parser {
    builder: Builder,
    /// The prefixes in scope, innermost last.
    bindings: Vec<(String, Namespace)>,
    /// The length of `bindings` before each open element.
    scopes: Vec<usize>,
    has_root: bool,
    /// Replacement text by name; `None` for an external entity.
    entities: HashMap<String, Option<String>>,
    /// The attribute declared with type `ID`, by element name.
    id_attributes: HashMap<String, String>,
    expanded_bytes: usize,
}

enum Replacement {
    Text(String),
    /// Text that is parsed again.
    Markup(String),
}

impl Parser {
    /// Reads the document, or an entity's replacement text at `depth` references from it.
    fn content(&mut self, reader: &mut Reader<&[u8]>, depth: usize) -> Result<()> {
        let open = self.scopes.len();
        loop {
            match reader.read_event().map_err(invalid)? {
                Event::Start(tag) => self.open(&tag)?,
                Event::Empty(tag) => self.open(&tag).map(|()| self.close())?,
                Event::End(_) => self.close(),
                Event::Text(text) => self.text(&text)?,
                Event::CData(text) => self.text(&text)?,
                Event::GeneralRef(name) => match self.reference(&name, depth)? {
                    Replacement::Text(text) => self.text(&text)?,
                    Replacement::Markup(text) => self.content(&mut Reader::from_str(&text), depth + 1)?,
                },
                Event::Comment(text) => self.builder.push(Kind::Comment, plain(""), &text)?,
                Event::PI(node) => {
                    let data = node.content().trim_start_matches(is_space);
                    self.builder.push(Kind::Instruction, plain(node.target()), data)?;
                }
                Event::DocType(text) => self.doctype(&text)?,
                Event::Decl(_) => {}
                Event::Eof if self.scopes.len() == open => return Ok(()),
                Event::Eof => return Err(invalid("an element is not closed; the document may be truncated")),
            }
        }
    }

    fn text(&mut self, text: &str) -> Result<()> {
        if !self.scopes.is_empty() {
            self.builder.text(text)
        } else if text.chars().all(is_space) {
            Ok(())
        } else {
            Err(invalid("text outside the root element"))
        }
    }

    fn open(&mut self, tag: &BytesStart<'_>) -> Result<()> {
        if std::mem::replace(&mut self.has_root, true) && self.scopes.is_empty() {
            return Err(invalid("more than one root element"));
        }
        let inherited = self.bindings.len();
        self.scopes.push(inherited);
        let mut attributes = Vec::new();
        for attribute in tag.attributes() {
            let attribute = attribute.map_err(invalid)?;
            let (name, value) = (attribute.key.0, self.attribute_value(&attribute.value, 0)?);
            match name.split_once(':').unwrap_or((name, "")) {
                ("xmlns", prefix) => self.bindings.push((prefix.into(), value.into())),
                _ => attributes.push((name, value)),
            }
            if attributes.len() > MAX_ATTRIBUTES {
                return Err(too_large(MAX_ATTRIBUTES, "attributes on one element"));
            }
            if self.bindings.len() > MAX_NAMESPACES {
                return Err(too_large(MAX_NAMESPACES, "namespace declarations in scope"));
            }
        }
        self.builder.open(self.resolve(tag.name().0))?;
        for (prefix, uri) in &self.bindings[inherited..] {
            self.builder.push(Kind::Namespace, plain(prefix.as_str()), uri)?;
        }
        let id = self.id_attributes.get(tag.name().0);
        for (name, value) in attributes {
            let is_id = name == "xml:id" || id.is_some_and(|id| id == name);
            let name = if name.contains(':') { self.resolve(name) } else { plain(name) };
            self.builder.attribute(name, if is_id { value.trim_matches(' ') } else { &value }, is_id)?;
        }
        Ok(())
    }

    fn close(&mut self) {
        if let Some(inherited) = self.scopes.pop() {
            self.bindings.truncate(inherited);
            self.builder.close();
        }
    }

    /// An undeclared prefix, which is common in feeds, stays part of the local name.
    fn resolve(&self, name: &str) -> QualName {
        let (prefix, local) = name.split_once(':').unwrap_or(("", name));
        match self.bindings.iter().rfind(|binding| binding.0 == prefix) {
            Some((_, uri)) => QualName::new(Some(prefix.into()), uri.clone(), local.into()),
            None => plain(name),
        }
    }

    fn attribute_value(&mut self, raw: &str, depth: usize) -> Result<String> {
        substitute(&raw.replace(is_space, " "), |name| match self.reference(name, depth)? {
            Replacement::Text(text) => Ok(text),
            Replacement::Markup(text) => self.attribute_value(&text, depth + 1),
        })
    }

    fn reference(&mut self, name: &str, depth: usize) -> Result<Replacement> {
        if let Some(text) = character(name)?.or_else(|| resolve_xml_entity(name).map(String::from)) {
            return Ok(Replacement::Text(text));
        }
        match self.entities.get(name) {
            Some(_) if depth >= MAX_ENTITY_DEPTH => {
                Err(too_large(MAX_ENTITY_DEPTH, "levels of nested entities"))
            }
            Some(Some(text)) => {
                self.expanded_bytes += text.len();
                if self.expanded_bytes > MAX_ENTITY_BYTES {
                    return Err(too_large(MAX_ENTITY_BYTES >> 20, "MiB of expanded entities"));
                }
                Ok(Replacement::Markup(text.clone()))
            }
            Some(None) => Err(invalid(format!("&{name}; is an external entity, which is never loaded"))),
            // XHTML and old RSS take these from an external DTD.
            None => html_entity(name)
                .map(Replacement::Text)
                .ok_or_else(|| invalid(format!("unknown entity &{name};"))),
        }
    }

    /// Collects the general entities and `ID` attributes of the internal subset.
    fn doctype(&mut self, mut text: &str) -> Result<()> {
        let mut declaration = Vec::new();
        while let Some(token) = doctype_token(&mut text) {
            match (token, declaration.as_slice()) {
                ("<", _) => declaration.clear(),
                ("ID", &["!ATTLIST", element, .., attribute]) => {
                    self.id_attributes.entry(element.into()).or_insert_with(|| attribute.into());
                    // An element has at most one ID attribute.
                    declaration.clear();
                }
                (_, &["!ENTITY", name]) => {
                    let expand = |name: &str| Ok(character(name)?.unwrap_or_else(|| format!("&{name};")));
                    let literal = token.strip_circumfix(['"', '\''], ['"', '\'']);
                    let value = literal.map(|literal| substitute(literal, expand)).transpose()?;
                    self.entities.entry(name.into()).or_insert(value);
                    declaration.clear();
                }
                _ => {
                    declaration.truncate(2);
                    declaration.push(token);
                }
            }
        }
        Ok(())
    }
}

/// Takes a comment, processing instruction, quoted literal, angle bracket or word from the start of `text`.
fn doctype_token<'a>(text: &mut &'a str) -> Option<&'a str> {
    let rest = text.trim_start_matches(is_space);
    let delimiters = [("<!--", "-->"), ("<?", "?>"), ("\"", "\""), ("'", "'"), ("<", ""), (">", "")];
    let length = match delimiters.iter().find(|(open, _)| rest.starts_with(open)) {
        Some((open, close)) => open.len() + rest[open.len()..].find(close)? + close.len(),
        None => rest.find(|c| is_space(c) || c == '<' || c == '>')?,
    };
    *text = &rest[length..];
    Some(&rest[..length])
}

/// Replaces each `&name;` in `text`.
fn substitute(mut text: &str, mut replace: impl FnMut(&str) -> Result<String>) -> Result<String> {
    let mut result = String::new();
    while let Some((before, reference)) = text.split_once('&') {
        let (name, after) =
            reference.split_once(';').ok_or_else(|| invalid("`&` must be written `&amp;`"))?;
        result.extend([before, &replace(name)?]);
        text = after;
    }
    Ok(result + text)
}

fn character(reference: &str) -> Result<Option<String>> {
    Ok(BytesRef::new(reference).resolve_char_ref().map_err(invalid)?.map(String::from))
}

fn html_entity(name: &str) -> Option<String> {
    let &(first, second) = html5ever::data::NAMED_ENTITIES.get(format!("{name};").as_str())?;
    [first, second].into_iter().filter(|&code| code != 0).map(char::from_u32).collect()
}
