//! Writes lines as headings, paragraphs, lists, code and tables.

use std::collections::{BTreeMap, HashSet};

use super::{
    lines::{Line, commonest, escape},
    table::Table,
};

const BULLETS: [char; 10] = ['•', '◦', '▪', '■', '●', '○', '‣', '–', '-', '\u{f0b7}'];
/// How much larger than the running text a heading is.
const HEADING_SCALE: f32 = 1.15;
const MAX_HEADING_CHARS: usize = 200;
/// The width of a monospaced character, in units of the font size.
const CODE_ADVANCE: f32 = 0.6;
const MAX_INDENT: f32 = 80.0;
/// A table is looked for in this many lines, which bounds the work for each.
const MAX_TABLE_LINES: usize = 300;

/// What the whole document says about its lines.
struct Style {
    /// The font size of the running text.
    size: f32,
    /// The distance between its lines, in units of that size.
    leading: f32,
    /// The font sizes of headings in half points, the largest first.
    headings: Vec<u32>,
    /// The words that have a hyphen within a line.
    compounds: HashSet<String>,
}

fn half_points(size: f32) -> u32 {
    (size * 2.0).round() as u32
}

impl Style {
    fn of(lines: &[Line]) -> Self {
        let mut sizes = BTreeMap::new();
        let mut compounds = HashSet::new();
        for line in lines {
            let text = line.plain();
            *sizes.entry(half_points(line.size)).or_default() += if line.is_code { 1 } else { text.len() };
            for word in text.split(|it: char| !it.is_alphanumeric() && it != '-') {
                if word.trim_matches('-').contains('-') {
                    compounds.insert(word.to_lowercase());
                }
            }
        }
        let size = commonest(&sizes).unwrap_or(0) as f32 / 2.0;
        let mut distances = BTreeMap::new();
        for pair in lines.windows(2) {
            if let Some(distance) = pair[1].distance(&pair[0]).filter(|it| (0.8..2.5).contains(it)) {
                *distances.entry((distance * 20.0).round() as u32).or_default() += 1;
            }
        }
        let leading = commonest(&distances).map_or(1.2, |distance| distance as f32 / 20.0);
        let headings =
            sizes.into_keys().rev().filter(|it| *it as f32 / 2.0 >= size * HEADING_SCALE).collect();
        Self { size, leading, headings, compounds }
    }

    fn heading_level(&self, line: &Line) -> Option<usize> {
        let rank = self.headings.iter().position(|size| *size == half_points(line.size))?;
        (line.plain().len() <= MAX_HEADING_CHARS).then_some((rank + 1).min(6))
    }

    /// Whether `line` belongs to the paragraph that ends with `above`.
    fn continues(&self, above: &Line, line: &Line) -> bool {
        let text = line.plain();
        let end = above.plain();
        if (line.size - above.size).abs() > 0.1 * self.size
            || text.split_whitespace().next().is_some_and(is_marker) && !end.ends_with(char::is_lowercase)
            || text.starts_with(&BULLETS[..7])
        {
            return false;
        }
        let Some(distance) = line.distance(above) else {
            return text.starts_with(char::is_lowercase) && !line.is_code && !end.ends_with(['.', ':']);
        };
        let is_indented = line.left() > above.left() + line.size && end.ends_with('.');
        let is_label = above.is_bold != line.is_bold && above.right() < line.right() - 4.0 * line.size;
        let starts_code = line.is_code && end.ends_with(':');
        distance <= self.leading * 1.15 && !is_indented && !is_label && !starts_code
    }

    fn paragraph(&self, lines: &[Line], markdown: bool) -> String {
        let right = lines.iter().map(Line::right).fold(f32::MIN, f32::max);
        let mut text = String::new();
        let mut above: Option<&Line> = None;
        for line in lines {
            let next = line.text();
            match above.replace(line) {
                None => {}
                Some(above) if ends_early(above, line, right) => {
                    text.push_str(if markdown { "  \n" } else { "\n" });
                }
                Some(_) => self.prepare_join(&mut text, &next),
            }
            let starts_line = text.is_empty() || text.ends_with('\n');
            if markdown && starts_line && next.starts_with(['#', '>', '=', '~']) {
                text.push('\\');
            }
            text.push_str(&next);
        }
        text
    }

    /// Adds a space, or removes the hyphen of a word that `next` completes.
    fn prepare_join(&self, text: &mut String, next: &str) {
        let is_unspaced = |it: char| ('\u{2e80}'..'\u{a000}').contains(&it);
        if text.ends_with(is_unspaced) && next.starts_with(is_unspaced) {
            return;
        }
        let stem = text.strip_suffix(['-', '\u{ad}', '\u{2010}']);
        let Some(stem) = stem.filter(|stem| stem.ends_with(char::is_alphanumeric)) else {
            text.push(' ');
            return;
        };
        let is_break = |it: char| !it.is_alphanumeric() && it != '-';
        let start = stem.rsplit(is_break).next().unwrap_or_default();
        let rest = next.split(is_break).next().unwrap_or_default();
        if rest.starts_with(char::is_lowercase)
            && start.ends_with(char::is_alphabetic)
            && !self.compounds.contains(&format!("{start}-{rest}").to_lowercase())
        {
            text.truncate(stem.len());
        }
    }
}

/// Whether the line break after `above` is meant, because the first word of `line` would have fitted before `right`.
fn ends_early(above: &Line, line: &Line, right: f32) -> bool {
    let text = line.plain();
    let word = text.split(' ').next().unwrap_or_default().chars().count().min(25);
    let has_leader = above.plain().contains(". . .") || above.plain().contains("....");
    has_leader || right - above.right() > (word + 3) as f32 * line.size * CODE_ADVANCE
}

/// Whether it is the bullet or number of a list item.
pub(super) fn is_marker(word: &str) -> bool {
    let label = word.trim_start_matches('(').strip_suffix(['.', ')']).unwrap_or_default();
    word.strip_prefix(BULLETS) == Some("")
        || (1..=2).contains(&label.len()) && label.bytes().all(|it| it.is_ascii_digit())
        || label.len() == 1 && label.bytes().all(|it| it.is_ascii_lowercase())
}

/// The lines at the start of `lines` of which each belongs to the one above.
fn block(lines: &[Line], belongs: impl Fn(&Line, &[Line]) -> bool) -> &[Line] {
    let mut end = 1;
    while end < lines.len() && belongs(&lines[end - 1], &lines[end..]) {
        end += 1;
    }
    &lines[..end]
}

fn table_at(lines: &[Line]) -> Option<Table<'_>> {
    Table::at_start(&lines[..lines.len().min(MAX_TABLE_LINES)])
}

pub(super) fn write(lines: &[Line], markdown: bool) -> String {
    write_in(&Style::of(lines), lines, markdown)
}

fn write_in(style: &Style, mut lines: &[Line], markdown: bool) -> String {
    let mut blocks = Vec::new();
    while let Some(first) = lines.first() {
        let taken;
        if let Some(table) = table_at(lines) {
            taken = table.lines;
            match table.text_columns() {
                Some(columns) => {
                    blocks.extend(columns.iter().map(|column| write_in(style, column, markdown)))
                }
                None => blocks.push(table.write(markdown)),
            }
        } else if let Some(level) = style.heading_level(first) {
            taken = block(lines, |above, rest| {
                style.heading_level(&rest[0]) == Some(level)
                    && rest[0].distance(above).is_some_and(|it| it < 1.4)
            });
            let title = taken.iter().map(Line::plain).collect::<Vec<_>>().join(" ");
            blocks.push(if markdown { format!("{} {}", "#".repeat(level), escape(&title)) } else { title });
        } else if first.is_code {
            taken = block(lines, |above, rest| rest[0].is_code && rest[0].distance(above).is_some());
            blocks.push(code(taken, markdown));
        } else {
            taken = block(lines, |above, rest| style.continues(above, &rest[0]) && table_at(rest).is_none());
            let text = style.paragraph(taken, markdown);
            match text.strip_prefix(BULLETS).and_then(|item| item.strip_prefix(' ')) {
                Some(item) if markdown => blocks.push(format!("- {item}")),
                _ => blocks.push(text),
            }
        }
        lines = &lines[taken.len()..];
    }
    blocks.join("\n\n")
}

/// Keeps the lines, their indentation and their columns.
fn code(lines: &[Line], markdown: bool) -> String {
    let left = lines.iter().map(Line::left).fold(f32::MAX, f32::min);
    let mut text = String::new();
    let mut above = None;
    for line in lines {
        if let Some(above) = above.replace(line) {
            text.push_str(if line.distance(above).is_some_and(|it| it > 1.9) { "\n\n" } else { "\n" });
        }
        let mut column = left;
        for (index, cell) in line.cells.iter().enumerate() {
            let spaces = ((cell.left - column) / (line.size * CODE_ADVANCE)).round().clamp(0.0, MAX_INDENT);
            text.push_str(&" ".repeat((spaces as usize).max(index.min(1))));
            text.push_str(&cell.plain);
            column = cell.right;
        }
    }
    if !markdown {
        return text;
    }
    let longest = text.split(|it| it != '`').map(str::len).max().unwrap_or(0);
    let fence = "`".repeat(longest.max(2) + 1);
    format!("{fence}\n{text}\n{fence}")
}
