//! Finds the objects and arrays in a script or attribute, and rewrites JavaScript's literals as JSON. A member that only running
//! the script would give becomes null.

use std::fmt::Write as _;

const MAX_DEPTH: usize = 127;
/// Values per text.
const MAX_VALUES: usize = 10_000;

/// About the bytes that a text gains as JSON, where a control character is an escape and a gap in an array is `null`.
pub(super) fn growth(text: &str) -> usize {
    let controls = text.bytes().filter(|byte| *byte < b' ' && !byte.is_ascii_whitespace()).count();
    let gaps = text.as_bytes().windows(2).filter(|pair| matches!(pair, [b',', b','])).count();
    5 * controls + 4 * gaps
}

/// The JSON text of each top-level literal, in order, or `None` where one is broken. Empty ones come last. Also returns
/// whether the limit has left some unread.
pub(super) fn literals(text: &str) -> (Vec<Option<String>>, bool) {
    let (mut scanner, mut found) = (Scanner::new(text), Vec::new());
    let mut line_end = 0;
    while found.len() < MAX_VALUES
        && let Some(next) = scanner.peek()
    {
        let before = &text[..scanner.at];
        let is_index = before.ends_with(|c: char| is_name(c) || matches!(c, ')' | ']'));
        match next {
            '<' if scanner.eat("<![CDATA[") => {}
            '"' | '\'' | '`' => {
                // A stray quote, as in a regex or in prose, must not swallow the following lines.
                if line_end <= scanner.at {
                    line_end = scanner.rest().find('\n').map_or(text.len(), |at| scanner.at + at);
                }
                let mut line = Scanner {
                    at: scanner.at,
                    ..Scanner::new(if next == '`' { text } else { &text[..line_end] })
                };
                let content = line.string();
                scanner.at = line.at;
                if let Some(content) = content.filter(|_| before.trim_end().ends_with("JSON.parse(")) {
                    found.push(Scanner::new(&content).literal());
                }
            }
            '[' | '{' if next == '[' && !is_index || next == '{' && scanner.begins_object() => {
                let start = scanner.at;
                let value = scanner.literal();
                // Nothing inside a broken value may pass for a value of its own.
                if value.is_none() {
                    let failed_at = std::mem::replace(&mut scanner.at, start);
                    scanner.skip_group();
                    scanner.at = scanner.at.max(failed_at);
                }
                found.push(value);
            }
            _ => scanner.at += next.len_utf8(),
        }
    }
    // Text that is no script, such as a comment or quoted prose, may hold one value.
    if found.iter().flatten().all(|value| value.len() <= 2)
        && let Some(start) = text.replace("<![CDATA[", "         ").find(['{', '['])
    {
        found.push(Scanner::new(&text[start..]).literal());
    }
    found.sort_by_key(|value| value.as_ref().is_some_and(|value| value.len() <= 2));
    (found, scanner.rest().contains(['{', '[']))
}

fn is_name(c: char) -> bool {
    c.is_alphanumeric() || matches!(c, '_' | '$')
}

struct Scanner<'a> {
    text: &'a str,
    at: usize,
    out: String,
}

impl<'a> Scanner<'a> {
    fn new(text: &'a str) -> Self {
        Self { text, at: 0, out: String::new() }
    }

    fn rest(&self) -> &'a str {
        &self.text[self.at..]
    }

    /// The next character after white space and comments.
    fn peek(&mut self) -> Option<char> {
        loop {
            let rest = self.rest().trim_start();
            self.at = self.text.len() - rest.len();
            let end = match rest.as_bytes() {
                [b'/', b'/', ..] => "\n",
                [b'/', b'*', ..] => "*/",
                _ => return rest.chars().next(),
            };
            self.at += rest[2..].find(end).map_or(rest.len(), |at| 2 + at + end.len());
        }
    }

    fn eat(&mut self, token: &str) -> bool {
        let found = self.peek().is_some() && self.rest().starts_with(token);
        self.at += if found { token.len() } else { 0 };
        found
    }

    fn word(&mut self, is_part: impl Fn(char) -> bool) -> &'a str {
        let rest = self.rest();
        let word = &rest[..rest.find(|c| !is_part(c)).unwrap_or(rest.len())];
        self.at += word.len();
        word
    }

    /// Whether the brace is that of an object, and not of a block of statements.
    fn begins_object(&self) -> bool {
        const LOOKAHEAD: usize = 512;
        let rest = &self.rest()[1..];
        let mut ahead = Self::new(&rest[..rest.floor_char_boundary(LOOKAHEAD)]);
        ahead.eat("}") || ahead.has_unknown_key() || ahead.key().is_some() && ahead.eat(":")
    }

    fn literal(&mut self) -> Option<String> {
        self.out.clear();
        self.bare_value(0).map(|()| std::mem::take(&mut self.out))
    }

    /// A member or element, which ends at a comma or bracket.
    fn value(&mut self, depth: usize) -> Option<()> {
        let (start, written, is_group) = (self.at, self.out.len(), matches!(self.peek()?, '{' | '['));
        let is_literal = self.bare_value(depth).is_some();
        if is_literal && matches!(self.peek()?, ',' | '}' | ']') {
            return Some(());
        }
        // A missing comma or a stray quote must not pass for an expression.
        if is_group && !is_literal
            || is_literal && self.peek().is_some_and(|c| is_name(c) || "\"'{:".contains(c))
        {
            return None;
        }
        self.at = if is_literal { self.at } else { start };
        self.out.truncate(written);
        self.out.push_str("null");
        if is_literal {
            // What follows is an operator, also if it is a slash.
            self.skip_group();
        }
        self.skip_expression()
    }

    fn bare_value(&mut self, depth: usize) -> Option<()> {
        match self.peek().filter(|_| depth < MAX_DEPTH)? {
            '{' => self.list('{', '}', |this| this.member(depth + 1)),
            '[' => self.list('[', ']', |this| this.value(depth + 1)),
            '"' | '\'' | '`' => self.string().map(|text| self.quote(&text)),
            _ => {
                let word = self.word(|c| is_name(c) || matches!(c, '.' | '+' | '-' | '!'));
                let json = scalar(word)?;
                self.out.push_str(&json);
                Some(())
            }
        }
    }

    fn list(
        &mut self,
        open: char,
        close: char,
        mut entry: impl FnMut(&mut Self) -> Option<()>,
    ) -> Option<()> {
        self.at += 1;
        self.out.push(open);
        while self.peek()? != close {
            entry(self)?;
            if self.eat(",") {
                // A skipped member has written nothing.
                self.out.extend((!self.out.ends_with([',', '{'])).then_some(','));
            } else if self.peek()? != close {
                return None;
            }
        }
        self.at += 1;
        if self.out.ends_with(',') {
            self.out.pop();
        }
        self.out.push(close);
        Some(())
    }

    /// Whether the next member is a spread, an accessor or has a computed key.
    fn has_unknown_key(&mut self) -> bool {
        let start = self.at;
        let is_accessor = (self.eat("get ") || self.eat("set ") || self.eat("async "))
            && self.key().is_some()
            && self.eat("(");
        self.at = start;
        let is_computed = self.peek() == Some('[') && {
            self.skip_group();
            self.eat(":")
        };
        self.at = start;
        is_accessor || is_computed || self.peek().is_some() && self.rest().starts_with("...")
    }

    /// Skips to the end of a member or element.
    fn skip_expression(&mut self) -> Option<()> {
        // A regex literal may hold any bracket or quote.
        if self.eat("/") {
            while !self.word(|c| !matches!(c, '/' | '\\' | '\n')).is_empty() || self.rest().starts_with('\\')
            {
                if self.rest().starts_with('\\') {
                    self.at = self.text.ceil_char_boundary(self.at + 2);
                }
            }
            self.at = self.text.ceil_char_boundary(self.at + 1);
        }
        while !matches!(self.peek()?, ',' | '}' | ']') {
            self.skip_group();
        }
        Some(())
    }

    fn member(&mut self, depth: usize) -> Option<()> {
        if !matches!(self.peek()?, '"' | '\'') && self.has_unknown_key() {
            return self.skip_expression();
        }
        let key = self.key()?;
        self.quote(&key);
        self.out.push(':');
        // A shorthand property or a method has no colon.
        (self.eat(":") || matches!(self.peek()?, ',' | '}' | '(')).then(|| self.value(depth))?
    }

    fn key(&mut self) -> Option<String> {
        match self.peek()? {
            '"' | '\'' => self.string(),
            _ => Some(self.word(is_name).to_owned()).filter(|name| !name.is_empty()),
        }
    }

    fn quote(&mut self, text: &str) {
        let _ = write!(self.out, "{}", serde_json::Value::from(text));
    }

    /// Reads a string. `None` for one without an end, or a template with a substitution.
    fn string(&mut self) -> Option<String> {
        let quote = self.rest().chars().next()?;
        self.at += 1;
        let (mut content, mut is_constant) = (String::new(), true);
        loop {
            let part = self.word(|c| c != quote && c != '\\');
            is_constant &= quote != '`' || !part.contains("${");
            // JSON-LD from templates often has raw line breaks inside strings.
            content.extend(
                part.chars().map(|c| if quote != '`' && matches!(c, '\n' | '\r' | '\t') { ' ' } else { c }),
            );
            let mut next = self.rest().chars();
            if next.next()? == quote {
                self.at += 1;
                return is_constant.then_some(content);
            }
            let Some(escaped) = next.next() else {
                self.at = self.text.len();
                return None;
            };
            self.at += 1 + escaped.len_utf8();
            content.extend(self.unescape(escaped));
        }
    }

    fn unescape(&mut self, escaped: char) -> Option<char> {
        let code = match escaped {
            'x' => self.hex(2),
            'u' if self.rest().starts_with('{') => {
                self.at += 1;
                let code = u32::from_str_radix(self.word(|c| c.is_ascii_hexdigit()), 16).ok();
                self.at += usize::from(self.rest().starts_with('}'));
                code
            }
            'u' => match self.hex(4) {
                Some(high @ 0xd800..0xdc00) if is_low_surrogate(self.rest()) => {
                    self.at += 2;
                    self.hex(4).map(|low| 0x10000 + ((high - 0xd800) << 10) + (low - 0xdc00))
                }
                code => code,
            },
            '\n' | '\r' => return None,
            _ => {
                return Some(
                    "ntrbfv0".find(escaped).map_or(escaped, |at| char::from(b"\n\t\r\x08\x0c\x0b\0"[at])),
                );
            }
        };
        Some(code.and_then(char::from_u32).unwrap_or(char::REPLACEMENT_CHARACTER))
    }

    fn hex(&mut self, digits: usize) -> Option<u32> {
        let code = hex_at(self.rest(), digits)?;
        self.at += digits;
        Some(code)
    }

    /// Skips one character, string or group in brackets.
    fn skip_group(&mut self) {
        let mut depth = 0_usize;
        while let Some(next) = self.peek() {
            if matches!(next, '"' | '\'' | '`') {
                self.string();
            } else {
                self.at += next.len_utf8();
                depth = (depth + usize::from("{[(".contains(next)))
                    .saturating_sub(usize::from("}])".contains(next)));
            }
            if depth == 0 {
                return;
            }
        }
    }
}

fn hex_at(text: &str, digits: usize) -> Option<u32> {
    u32::from_str_radix(text.get(..digits).filter(|it| it.bytes().all(|byte| byte.is_ascii_hexdigit()))?, 16)
        .ok()
}

fn is_low_surrogate(text: &str) -> bool {
    matches!(text.strip_prefix("\\u").and_then(|rest| hex_at(rest, 4)), Some(0xdc00..0xe000))
}

/// A number or keyword as JSON. Minifiers write `!0` for true.
fn scalar(word: &str) -> Option<String> {
    match word {
        "true" | "!0" => return Some("true".into()),
        "false" | "!1" => return Some("false".into()),
        "null" => return Some(word.into()),
        _ if word.parse::<serde_json::Number>().is_ok() => return Some(word.into()),
        _ => {}
    }
    if let Some(hex) = word.strip_prefix("0x") {
        return u64::from_str_radix(hex, 16).ok().map(|number| number.to_string());
    }
    // A leading zero makes a number octal.
    let is_octal = matches!(word.trim_start_matches(['-', '+']).as_bytes(), [b'0', b'0'..=b'9', ..]);
    word.parse()
        .ok()
        .filter(|_| !is_octal)
        .and_then(super::convert::json_number)
        .map(|number| number.to_string())
}

/// Replaces the escapes of lone surrogates in JSON, as after a cut through an emoji. `None` if there are none.
pub(super) fn without_lone_surrogates(json: &str) -> Option<String> {
    let (mut repaired, mut at) = (None::<String>, 0);
    while let Some(start) = json.get(at..).and_then(|rest| rest.find('\\')).map(|found| at + found) {
        let code = json[start + 1..].strip_prefix('u').and_then(|rest| hex_at(rest, 4));
        at = match code {
            Some(0xd800..0xdc00) if is_low_surrogate(&json[start + 6..]) => start + 12,
            Some(0xd800..0xe000) => {
                repaired.get_or_insert_with(|| json.to_owned()).replace_range(start + 2..start + 6, "fffd");
                start + 6
            }
            _ => json.ceil_char_boundary(start + 2),
        };
    }
    repaired
}
