//! The labels of numbered paragraphs, which a document does not store (ECMA-376, part 1, section 17.9).

use std::collections::{HashMap, HashSet};

use super::{
    styles::Styles,
    xml::{Node, attribute, children, find, is_on, number, value},
};

const LEVELS: usize = 9;
const MAX_PATTERN_CHARS: usize = 255;

/// A paragraph's place in a list.
pub(super) struct Item {
    pub level: usize,
    /// Such as `1.2` or `(b)`. It is empty for a bullet.
    pub label: String,
}

pub(super) struct Numbering<'a> {
    styles: &'a Styles<'a>,
    instances: HashMap<&'a str, Node<'a>>,
    definitions: HashMap<&'a str, Node<'a>>,
    /// By definition, because its instances continue each other.
    counters: HashMap<&'a str, [Option<usize>; LEVELS]>,
    /// The levels of instances that have had a paragraph.
    begun: HashSet<(&'a str, usize)>,
    /// Whether a label has digits in place of a numeral system that is not known.
    pub has_unknown_numerals: bool,
}

#[derive(Clone, Copy)]
struct List<'a> {
    id: &'a str,
    instance: Node<'a>,
    definition: Node<'a>,
}

fn level_of(node: Node<'_>) -> Option<usize> {
    attribute(node, "ilvl")?.parse().ok()
}

impl<'a> List<'a> {
    fn overrides(self, level: usize) -> Option<Node<'a>> {
        children(self.instance, "lvlOverride").find(|it| level_of(*it) == Some(level))
    }

    fn format(self, level: usize) -> Option<Node<'a>> {
        let own = self.overrides(level).and_then(|it| find(it, "lvl"));
        own.or_else(|| children(self.definition, "lvl").find(|it| level_of(*it) == Some(level)))
    }

    fn restart(self, level: usize) -> Option<usize> {
        number(self.overrides(level)?, "startOverride")
    }

    fn start(self, level: usize) -> usize {
        self.restart(level).or_else(|| number(self.format(level)?, "start")).unwrap_or(0)
    }
}

impl<'a> Numbering<'a> {
    pub(super) fn new(root: Node<'a>, styles: &'a Styles<'a>) -> Self {
        let by_id =
            |element, id| children(root, element).filter_map(|it| Some((attribute(it, id)?, it))).collect();
        Self {
            styles,
            instances: by_id("num", "numId"),
            definitions: by_id("abstractNum", "abstractNumId"),
            counters: HashMap::new(),
            begun: HashSet::new(),
            has_unknown_numerals: false,
        }
    }

    fn list(&self, id: &str) -> Option<List<'a>> {
        let (&id, &instance) = self.instances.get_key_value(id)?;
        Some(List { id, instance, definition: *self.definitions.get(value(instance, "abstractNumId")?)? })
    }

    fn place(&self, paragraph: Node<'_>) -> Option<(List<'a>, usize)> {
        let mut list =
            self.list(self.styles.chain(paragraph).find_map(|it| value(it, "pPr/numPr/numId"))?)?;
        if let Some(style) = value(list.definition, "numStyleLink") {
            list.definition = self.list(value(self.styles.get(style)?, "pPr/numPr/numId")?)?.definition;
        }

        let linked = |style| {
            let id = attribute(style, "styleId")?;
            level_of(children(list.definition, "lvl").find(|it| value(*it, "pStyle") == Some(id))?)
        };
        let level =
            self.styles.chain(paragraph).find_map(|it| linked(it).or_else(|| number(it, "pPr/numPr/ilvl")));
        Some((list, level.unwrap_or(0).min(LEVELS - 1)))
    }

    /// Counts a paragraph. Returns `None` if it is in no list.
    pub(super) fn count(&mut self, paragraph: Node<'_>) -> Option<Item> {
        let (list, level) = self.place(paragraph)?;
        let format = list.format(level)?;
        let counters = self.counters.entry(attribute(list.definition, "abstractNumId")?).or_default();
        for (other, counter) in counters.iter_mut().enumerate() {
            if other > level {
                let restarts_after =
                    list.format(other).and_then(|it| number(it, "lvlRestart")).unwrap_or(other);
                counter.take_if(|_| level < restarts_after);
                continue;
            }
            if self.begun.insert((list.id, other)) && list.restart(other).is_some() {
                *counter = None;
            }
            *counter =
                Some(counter.map_or_else(
                    || list.start(other),
                    |last| last.saturating_add(usize::from(other == level)),
                ));
        }
        if value(format, "numFmt") == Some("bullet") {
            // A blank bullet only indents a further paragraph of an item.
            return (value(format, "lvlText") != Some(" ")).then(|| Item { level, label: String::new() });
        }

        let is_all_decimal = find(format, "isLgl").is_some_and(is_on);
        let mut label: String =
            value(format, "lvlText").unwrap_or_default().chars().take(MAX_PATTERN_CHARS).collect();
        for (other, counter) in counters.iter().enumerate().take(level + 1) {
            let system = list
                .format(other)
                .and_then(|it| value(it, "numFmt"))
                .filter(|it| !is_all_decimal || *it == "decimalZero");
            let (place, number) = (format!("%{}", other + 1), (*counter)?);
            let system = system.unwrap_or("decimal");
            let text = numeral(number, system);
            self.has_unknown_numerals |=
                label.contains(&place) && !system.starts_with("decimal") && text == number.to_string();
            label = label.replace(&place, &text);
        }
        (!label.trim().is_empty()).then_some(Item { level, label })
    }
}

/// Writes a number in a numeral system. One that is not known gives decimal digits, which have the same value.
pub(super) fn numeral(number: usize, system: &str) -> String {
    let text = match (system, number) {
        ("none" | "bullet", _) => String::new(),
        ("decimalZero", _) => format!("{number:02}"),
        ("lowerLetter" | "upperLetter", 1..=780) => letters(number, "abcdefghijklmnopqrstuvwxyz"),
        ("russianLower" | "russianUpper", 1..=780) => letters(number, "абвгдежзиклмнопрстуфхцчшщыэюя"),
        ("aiueoFullWidth", 1..=46) => letters(
            number,
            "アイウエオカキクケコサシスセソタチツテトナニヌネノハヒフヘホマミムメモヤユヨラリルレロワヲン",
        ),
        ("lowerRoman" | "upperRoman", 1..=3_999) => roman(number),
        _ => number.to_string(),
    };
    if system.starts_with("upper") || system.ends_with("Upper") { text.to_uppercase() } else { text }
}

/// After `z` come `aa` and `bb`.
fn letters(number: usize, alphabet: &str) -> String {
    let letters = Vec::from_iter(alphabet.chars());
    letters[(number - 1) % letters.len()].to_string().repeat(number.div_ceil(letters.len()))
}

fn roman(mut number: usize) -> String {
    let mut text = String::new();
    for (value, sign) in [1_000, 900, 500, 400, 100, 90, 50, 40, 10, 9, 5, 4, 1]
        .into_iter()
        .zip("m cm d cd c xc l xl x ix v iv i".split(' '))
    {
        text += &sign.repeat(number / value);
        number %= value;
    }
    text
}
