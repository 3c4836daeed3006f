//! Makes large superscripts and subscripts recognisable.
//!
//! The library recognises them up to three quarters of the size of their line. It joins larger ones to the text before them, so
//! that 10⁶ becomes 106. Browsers print them at five sixths. Such a run is made smaller here, and stretched to keep its width.

use lopdf::{
    Document, Object, Stream,
    content::{Content, Operation},
};

const SHRINK: f32 = 0.7;
/// How far such a run is from the baseline, in units of the font size.
const SHIFT: std::ops::Range<f32> = 0.15..0.6;

/// The part of the text state that is needed (ISO 32000, section 9.3).
#[derive(Clone)]
struct State {
    font: Object,
    size: f32,
    stretch: f32,
    rise: f32,
    leading: f32,
    /// The vertical scale and offset of the line matrix.
    scale: f32,
    y: f32,
}

impl State {
    fn apply(&mut self, operation: &Operation) -> Option<()> {
        let number = |at: usize| operation.operands.get(at)?.as_float().ok();
        match operation.operator.as_str() {
            "BT" => (self.scale, self.y) = (1.0, 0.0),
            "Tm" => (self.scale, self.y) = (number(3)?, number(5)?),
            "Td" => self.y += self.scale * number(1)?,
            "TD" => {
                self.leading = -number(1)?;
                self.y -= self.scale * self.leading;
            }
            "T*" | "'" | "\"" => self.y -= self.scale * self.leading,
            "TL" => self.leading = number(0)?,
            "Tf" => (self.font, self.size) = (operation.operands.first()?.clone(), number(1)?),
            "Tz" => self.stretch = number(0)?,
            "Ts" => self.rise = number(0)?,
            _ => {}
        }
        Some(())
    }

    fn is_script_of(&self, line: &Self) -> bool {
        let size = (line.size * line.scale).abs();
        let ratio = (self.size * self.scale).abs() / size;
        let shift = (self.y + self.rise * self.scale - line.y - line.rise * line.scale).abs() / size;
        let largest = if self.rise == 0.0 { 0.95 } else { 1.01 };
        (0.75..largest).contains(&ratio) && SHIFT.contains(&shift)
    }

    fn resized(&self, factor: f32) -> [Operation; 2] {
        [
            Operation::new("Tf", vec![self.font.clone(), (self.size * factor).into()]),
            Operation::new("Tz", vec![(self.stretch / factor).into()]),
        ]
    }
}

/// Returns whether any page has changed.
pub(super) fn shrink(document: &mut Document) -> bool {
    let mut is_changed = false;
    for page in document.get_pages().into_values() {
        let Some(content) = rewritten(&document.get_page_content(page)) else { continue };
        let stream = document.add_object(Stream::new(Default::default(), content));
        if let Ok(page) = document.get_dictionary_mut(page) {
            page.set("Contents", stream);
            is_changed = true;
        }
    }
    is_changed
}

fn rewritten(content: &[u8]) -> Option<Vec<u8>> {
    let original = Content::decode_strict(content).ok()?.operations;
    let count = original.len();
    let mut operations = Vec::with_capacity(count);
    let mut state =
        State { font: Object::Null, size: 0.0, stretch: 100.0, rise: 0.0, leading: 0.0, scale: 1.0, y: 0.0 };
    let mut saved = Vec::new();
    let mut line = None;
    for operation in original {
        state.apply(&operation)?;
        match operation.operator.as_str() {
            // An inline image has no text, and would not be written as it was read.
            "BI" => {
                operations.push(Operation::new("n", Vec::new()));
                continue;
            }
            "q" => saved.push(state.clone()),
            "Q" => state = saved.pop().unwrap_or(state),
            "cm" => line = None,
            "Tj" | "TJ" if line.as_ref().is_some_and(|line| state.is_script_of(line)) => {
                operations.extend(state.resized(SHRINK));
                operations.push(operation);
                operations.extend(state.resized(1.0));
                continue;
            }
            "Tj" | "TJ" | "'" | "\"" => line = Some(state.clone()),
            _ => {}
        }
        operations.push(operation);
    }
    if operations.len() == count {
        return None;
    }
    Content { operations }.encode().ok()
}
