//! Joins the runs of text on a page into lines, and splits those at wide gaps.

use std::collections::{BTreeMap, HashMap};

use pdf_inspector::{
    TextItem,
    extractor::{ItemType, TextLine, group_into_lines_preserving_all_text},
};

/// Gaps in units of the font size: between words, and between the cells of a table.
const WORD_GAP: f32 = 0.2;
const CELL_GAP: f32 = 0.9;
const MONOSPACED: [&str; 6] = ["courier", "mono", "consol", "cmtt", "sftt", "nimbusmon"];

/// Text between wide gaps.
#[derive(Clone)]
pub(super) struct Cell {
    pub left: f32,
    pub right: f32,
    pub plain: String,
    /// In the requested format.
    pub text: String,
}

#[derive(Clone)]
pub(super) struct Line {
    pub page: u32,
    /// The baseline, from the bottom of the page.
    pub y: f32,
    /// The font size of most of its text.
    pub size: f32,
    pub is_code: bool,
    pub is_bold: bool,
    /// From left to right; never empty.
    pub cells: Vec<Cell>,
}

impl Line {
    pub(super) fn left(&self) -> f32 {
        self.cells.first().map_or(0.0, |cell| cell.left)
    }

    pub(super) fn right(&self) -> f32 {
        self.cells.last().map_or(0.0, |cell| cell.right)
    }

    pub(super) fn plain(&self) -> String {
        self.cells.iter().map(|cell| cell.plain.as_str()).collect::<Vec<_>>().join(" ")
    }

    pub(super) fn text(&self) -> String {
        self.cells.iter().map(|cell| cell.text.as_str()).collect::<Vec<_>>().join(" ")
    }

    /// How far it is below `above`, in units of the font size. `None` at the top of a page or column.
    pub(super) fn distance(&self, above: &Self) -> Option<f32> {
        (self.page == above.page && self.y <= above.y + 1.0)
            .then(|| (above.y - self.y) / self.size.max(above.size).max(1.0))
    }
}

/// The lines in reading order.
pub(super) fn read(mut items: Vec<TextItem>, markdown: bool) -> Vec<Line> {
    items.retain(|item| {
        matches!(item.item_type, ItemType::Text | ItemType::FormField) && !item.text.trim().is_empty()
    });
    mark_code(&mut items);
    group_into_lines_preserving_all_text(items).iter().filter_map(|line| join(line, markdown)).collect()
}

/// Leaves `fixed_pitch` set only on the items that are monospaced throughout. The library joins runs in different fonts, and
/// names the first.
fn mark_code(items: &mut [TextItem]) {
    // In hundredths of the font size.
    let advance = |item: &TextItem| {
        (100.0 * item.width / item.font_size.abs() / item.text.chars().count() as f32).round() as u32
    };
    let mut fonts = HashMap::<String, BTreeMap<u32, usize>>::new();
    for item in items.iter().filter(|item| has_monospaced_font(item)) {
        *fonts.entry(item.font.clone()).or_default().entry(advance(item)).or_default() += 1;
    }
    let pitches: HashMap<_, _> = fonts.iter().map(|(font, advances)| (font, commonest(advances))).collect();
    for item in items {
        let pitch = pitches.get(&item.font).copied().flatten();
        item.fixed_pitch = Some(pitch.is_some_and(|pitch| pitch.abs_diff(advance(item)) <= 2));
    }
}

pub(super) fn commonest(weights: &BTreeMap<u32, usize>) -> Option<u32> {
    weights.iter().max_by_key(|(_, weight)| **weight).map(|(value, _)| *value)
}

fn has_monospaced_font(item: &TextItem) -> bool {
    let font = item.font.to_lowercase();
    // CJK fonts have a fixed pitch too.
    item.fixed_pitch == Some(true) && item.text.chars().all(|it| it < '\u{2e80}')
        || !font.contains("monotype") && MONOSPACED.iter().any(|name| font.contains(name))
}

fn is_monospaced(item: &TextItem) -> bool {
    item.fixed_pitch == Some(true)
}

fn join(line: &TextLine, markdown: bool) -> Option<Line> {
    let main = line.items.iter().max_by_key(|item| item.text.len())?;
    let size = main.font_size.abs().max(1.0);
    let is_apart = |a: &TextItem, b: &TextItem| a.advance_known && b.x - (a.x + a.width) > CELL_GAP * size;
    let mut cells = Vec::new();
    for items in line.items.chunk_by(|a, b| !is_apart(a, b)) {
        let left = items.iter().map(|item| item.x).fold(f32::MAX, f32::min);
        let right = items.iter().map(|item| item.x + item.width).fold(f32::MIN, f32::max);
        let runs = runs(items, line);
        let plain = write(&runs, false);
        let text = if markdown { write(&runs, true) } else { plain.clone() };
        let [plain, text] = [plain, text].map(super::right_to_left::turn_brackets);
        cells.push(Cell { left, right, plain, text });
    }
    // The sign of a continued line of code comes from another font.
    let is_code = is_monospaced(main)
        && line
            .items
            .iter()
            .all(|it| is_monospaced(it) || it.text.chars().count() < 3 && !it.text.is_ascii());
    let is_bold = line.items.iter().all(|item| item.is_bold);
    Some(Line { page: line.page, y: line.y, size, is_code, is_bold, cells })
}

#[derive(Clone, Copy, PartialEq)]
enum Style {
    Plain,
    Bold,
    Italic,
    Code,
    Raised,
    Lowered,
}

impl Style {
    fn of(item: &TextItem) -> Self {
        if item.baseline_shift > 0.0 {
            Self::Raised
        } else if item.baseline_shift < 0.0 {
            Self::Lowered
        } else if is_monospaced(item) {
            Self::Code
        } else if item.is_bold {
            Self::Bold
        } else if item.is_italic {
            Self::Italic
        } else {
            Self::Plain
        }
    }
}

struct Run {
    follows_space: bool,
    style: Style,
    text: String,
}

fn runs(items: &[TextItem], line: &TextLine) -> Vec<Run> {
    let mut runs: Vec<Run> = Vec::new();
    let mut previous = None;
    for item in items {
        let follows_space = previous.replace(item).is_some_and(|before| has_space(before, item, line));
        let style = Style::of(item);
        let text = item.text.trim().replace(char::is_control, " ");
        match runs.last_mut() {
            Some(run) if run.style == style => run.text.extend([if follows_space { " " } else { "" }, &text]),
            _ => runs.push(Run { follows_space, style, text }),
        }
    }
    runs
}

fn has_space(before: &TextItem, after: &TextItem, line: &TextLine) -> bool {
    let gap = (after.x - before.x - before.width) / before.font_size.abs().max(1.0);
    if before.text.ends_with(' ')
        || after.text.starts_with(' ')
        || before.advance_known && gap > WORD_GAP.max(line.adaptive_threshold)
    {
        return true;
    }
    // The library knows about spaced letters, scripts without spaces, and text that runs from right to left.
    let pair = TextLine { items: vec![before.clone(), after.clone()], ..*line };
    let spaces = |text: &str| text.trim().matches(' ').count();
    spaces(&pair.text()) > spaces(&before.text) + spaces(&after.text)
}

fn write(runs: &[Run], markdown: bool) -> String {
    let mut written = String::new();
    for run in runs {
        if run.follows_space {
            written.push(' ');
        }
        let has_word = run.text.contains(char::is_alphanumeric);
        let (open, close) = match (run.style, markdown) {
            (Style::Raised, false) => ("^", ""),
            (Style::Lowered, false) if written.ends_with(|it: char| it.is_ascii_digit()) => ("_", ""),
            (Style::Raised, true) => ("<sup>", "</sup>"),
            (Style::Lowered, true) => ("<sub>", "</sub>"),
            (Style::Code, true) if !run.text.contains('`') => ("`", "`"),
            (Style::Bold, true) if has_word => ("**", "**"),
            (Style::Italic, true) if has_word => ("*", "*"),
            _ => ("", ""),
        };
        let text = if markdown && open != "`" { escape(&run.text) } else { run.text.clone() };
        written.extend([open, &text, close]);
    }
    written
}

/// Keeps text from being read as inline Markdown or HTML.
pub(super) fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    let mut before = ' ';
    for char in text.chars() {
        let needs_escape = match char {
            '\\' | '*' | '`' | '<' => true,
            '_' => !before.is_alphanumeric(),
            '(' => before == ']',
            _ => false,
        };
        if needs_escape {
            escaped.push('\\');
        }
        escaped.push(char);
        before = char;
    }
    escaped
}
