//! The text of one paragraph, with its emphasis, links, fields and references to notes.

use dolomedes_page::content::script_digits;

use super::{
    Writer, escape,
    numbering::numeral,
    xml::{Node, attribute, children, content, find, is_on, name, number, value},
};

/// A field has an instruction, which is not shown, and then its last result.
#[derive(Default)]
pub(super) struct Field {
    instruction: String,
    is_in_result: bool,
}

/// Word splits text into runs at any place. Neighbours that look the same are joined again.
struct Span {
    link: Option<String>,
    tags: Vec<&'static str>,
    html: String,
}

fn link_of(instruction: &str) -> Option<&str> {
    instruction.trim_start().strip_prefix("HYPERLINK")?.split('"').map(str::trim).find(|it| !it.is_empty())
}

/// Whether a field shows a number of a list. Word does not store its result.
fn is_label(instruction: &str) -> bool {
    let name = instruction.split_whitespace().next().unwrap_or_default().to_ascii_uppercase();
    name == "LISTNUM" || name.starts_with("AUTONUM")
}

impl Writer<'_> {
    fn end_field(&mut self, instruction: &str, has_result: bool) {
        if !has_result && is_label(instruction) {
            self.missing.insert("labels in LISTNUM or AUTONUM fields (later labels may be too low)");
        }
    }

    pub(super) fn inline(&mut self, paragraph: Node<'_>) -> String {
        let mut spans = Vec::new();
        self.collect(paragraph, None, &mut spans);
        // A field that is never closed must not hide the rest of the document.
        self.fields.retain(|field| field.is_in_result);

        let mut all = String::new();
        for linked in spans.chunk_by(|a, b| a.link == b.link) {
            let link =
                linked[0].link.as_ref().filter(|url| url.starts_with("http") || url.starts_with("mailto:"));
            all.extend(link.map(|url| format!("<a href=\"{}\">", escape(url))));
            for Span { tags, html, .. } in linked {
                all.extend(tags.iter().map(|tag| format!("<{tag}>")));
                // Plain text has no tag to tell m² from m2.
                let digits = tags.iter().find_map(|tag| script_digits(tag, html));
                all += digits.as_ref().filter(|_| !self.is_markdown).unwrap_or(html);
                all.extend(tags.iter().rev().map(|tag| format!("</{tag}>")));
                // An old price and the new one must not become one number.
                all.extend(tags.contains(&"del").then_some(" "));
            }
            all.extend(link.map(|_| "</a>"));
        }
        all
    }

    fn collect(&mut self, parent: Node<'_>, link: Option<&str>, spans: &mut Vec<Span>) {
        for node in content(parent) {
            match name(node) {
                "pPr" => {}
                "r" => self.run(node, link, spans),
                "hyperlink" => {
                    let target = attribute(node, "id").and_then(|id| self.part.relationships.get(id));
                    let anchor = attribute(node, "anchor").map_or_default(|it| format!("#{it}"));
                    let url = target.map(|it| format!("{}{anchor}", it.target));
                    self.collect(node, url.as_deref(), spans);
                }
                "fldSimple" => {
                    let instruction = attribute(node, "instr").unwrap_or_default();
                    self.collect(node, link_of(instruction).or(link), spans);
                    self.end_field(instruction, find(node, "r/t").is_some());
                }
                "oMath" | "oMathPara" => _ = self.missing.insert("equations"),
                _ => self.collect(node, link, spans),
            }
        }
    }

    fn run(&mut self, run: Node<'_>, link: Option<&str>, spans: &mut Vec<Span>) {
        let is_hidden = self.styles.has(run, "rPr/vanish");
        for node in content(run) {
            let html = match name(node) {
                "fldChar" | "instrText" => self.field(node),
                _ if is_hidden || self.fields.last().is_some_and(|field| !field.is_in_result) => continue,
                _ => self.text(node),
            };
            if html.is_empty() {
                continue;
            }

            let tags = if name(node).ends_with("noteReference") { Vec::new() } else { self.tags(run) };
            let link = link.or_else(|| link_of(&self.fields.last()?.instruction));
            match spans.last_mut() {
                Some(last) if last.tags == tags && last.link.as_deref() == link => last.html += &html,
                _ => spans.push(Span { link: link.map(str::to_owned), tags, html }),
            }
        }
    }

    fn tags(&self, run: Node<'_>) -> Vec<&'static str> {
        let has = |switch| self.styles.has(run, switch);
        let position = self.styles.chain(run).find_map(|it| value(it, "rPr/vertAlign"));
        let all = [
            ("del", has("rPr/strike") || has("rPr/dstrike")),
            ("b", has("rPr/b")),
            ("i", has("rPr/i")),
            ("sup", position == Some("superscript")),
            ("sub", position == Some("subscript")),
            ("code", self.styles.is_code(run)),
        ];
        all.into_iter().filter_map(|(tag, applies)| applies.then_some(tag)).collect()
    }

    /// Tracks the open fields. Returns the HTML of a form's control, which has no result.
    fn field(&mut self, node: Node<'_>) -> String {
        match (attribute(node, "fldCharType"), self.fields.as_mut_slice()) {
            (Some("begin"), _) => {
                self.fields.push(Field::default());
                return escape(control(node).unwrap_or_default());
            }
            (Some("end"), _) => {
                let field = self.fields.pop().unwrap_or_default();
                self.end_field(&field.instruction, field.is_in_result);
            }
            // The result of a field within an instruction is a part of that instruction.
            (Some("separate"), [outer @ .., field]) => {
                field.is_in_result = outer.last().is_none_or(|it| it.is_in_result)
            }
            (None, [.., field]) => field.instruction += node.text().unwrap_or_default(),
            _ => {}
        }
        String::new()
    }

    fn text(&mut self, node: Node<'_>) -> String {
        match name(node) {
            "t" => {
                let text = node.text().unwrap_or_default();
                self.has_text |= !text.trim().is_empty();
                let font = node.parent().and_then(|run| attribute(find(run, "rPr/rFonts")?, "ascii"));
                escape(&text.chars().map(|it| symbol(font, it)).collect::<String>())
            }
            "sym" => {
                let code = attribute(node, "char")
                    .and_then(|hex| char::from_u32(u32::from_str_radix(hex, 16).ok()?));
                escape(&String::from_iter(code.map(|it| symbol(attribute(node, "font"), it))))
            }
            "tab" | "ptab" => " ".into(),
            "br" | "cr" => "<br>".into(),
            "noBreakHyphen" => "-".into(),
            "ruby" => find(node, "rubyBase").map_or_default(|base| self.inline(base)),
            "footnoteReference" | "endnoteReference" => self.cite(node),
            "drawing" | "pict" | "object" => self.drawing(node),
            _ => String::new(),
        }
    }

    fn cite(&mut self, node: Node<'_>) -> String {
        let (notes, system) = if name(node) == "footnoteReference" {
            (&mut self.footnotes, "decimal")
        } else {
            (&mut self.endnotes, "lowerRoman")
        };
        let mut label = String::new();
        if !matches!(attribute(node, "customMarkFollows"), Some("1" | "true")) {
            notes.numbered += 1;
            label = format!("[{}]", numeral(notes.numbered, system));
        }
        notes.cited.push((attribute(node, "id").unwrap_or_default().to_owned(), label.clone()));
        label
    }
}

/// What a check box or a drop-down list shows.
fn control<'a>(field: Node<'a>) -> Option<&'a str> {
    if let Some(check_box) = find(field, "ffData/checkBox") {
        let is_checked = find(check_box, "checked").or_else(|| find(check_box, "default")).is_some_and(is_on);
        return Some(if is_checked { "☒" } else { "☐" });
    }
    let list = find(field, "ffData/ddList")?;
    let chosen = number(list, "result").or_else(|| number(list, "default")).unwrap_or(0);
    attribute(children(list, "listEntry").nth(chosen)?, "val")
}

/// The character that a symbol font shows for a code. In the font Symbol, `5 mg` reads `5 μg`.
fn symbol(font: Option<&str>, code: char) -> char {
    const FROM_20: &str =
        " !∀#∃%&∋()∗+,−./0123456789:;<=>?≅ΑΒΧΔΕΦΓΗΙϑΚΛΜΝΟΠΘΡΣΤΥςΩΞΨΖ[∴]⊥_‾αβχδεφγηιϕκλμνοπθρστυϖωξψζ{|}∼";
    const FROM_A1: &str = "ϒ′≤⁄∞ƒ♣♦♥♠↔←↑→↓°±″≥×∝∂•÷≠≡≈…⏐⎯↵ℵℑℜ℘⊗⊕∅∩∪⊃⊇⊄⊂⊆∈∉∠∇®©™∏√⋅¬∧∨⇔⇐⇑⇒⇓◊〈®©™∑";
    // Word moves such codes into the private use area.
    let index = (code as usize).checked_sub(0xf000).unwrap_or(code as usize);
    let shown = match (font, index) {
        (Some("Symbol"), 0x20..0x7f) => FROM_20.chars().nth(index - 0x20),
        (Some("Symbol"), 0xa1..0x100) => FROM_A1.chars().nth(index - 0xa1),
        (Some("Wingdings"), 0x6f | 0xa8) => Some('☐'),
        (Some("Wingdings"), 0xfb..=0xfe) => "✗✓☒☑".chars().nth(index - 0xfb),
        _ => None,
    };
    shown.unwrap_or(code)
}
