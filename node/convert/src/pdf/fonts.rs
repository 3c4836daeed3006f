//! Corrects the width of a space that the library assumes for a font.

use lopdf::{Dictionary, Document, Object};

/// In thousandths of the font size.
const USUAL_SPACE: i64 = 250;
const WIDEST_SPACE: f32 = 400.0;
/// The library takes the first of these glyphs that has a width for the space.
const SPACE_GLYPHS: [i64; 2] = [32, 3];

/// Sets the spaces of CID fonts to a usual width, and returns whether any needed that.
///
/// TeX writes no space glyph, only gaps. The library measures them against a glyph that is a letter in such a font, and joins
/// the words of a tight line.
pub(super) fn repair_spaces(document: &mut Document) -> bool {
    let mut repairs = Vec::new();
    for (id, object) in &document.objects {
        if let Ok(font) = object.as_dict()
            && let Some(widths) = repaired_widths(document, font)
        {
            repairs.push((*id, widths));
        }
    }
    let is_changed = !repairs.is_empty();
    for (id, widths) in repairs {
        if let Ok(font) = document.get_dictionary_mut(id) {
            font.set("W", widths);
        }
    }
    is_changed
}

/// The font's `W` array (ISO 32000, section 9.7.4.3) with a last entry that overrides the space.
fn repaired_widths(document: &Document, font: &Dictionary) -> Option<Vec<Object>> {
    let subtype = font.get(b"Subtype").ok()?.as_name().ok()?;
    if !subtype.starts_with(b"CIDFont") {
        return None;
    }
    let entries = font.get_deref(b"W", document).ok()?.as_array().ok()?;
    let ranges = width_ranges(document, entries)?;
    let width_of = |glyph| ranges.iter().find(|range| (range.first..=range.last).contains(&glyph));
    // Otherwise the library derives it from the default width.
    let space = SPACE_GLYPHS.into_iter().find_map(width_of)?;
    let is_monospaced = ranges.iter().all(|range| range.width == space.width);
    // In a TrueType font, that glyph is the space. A file that uses it needs no gaps.
    let has_space =
        subtype == b"CIDFontType2" && width_of(3).is_some_and(|range| range.width <= WIDEST_SPACE);
    if space.width <= WIDEST_SPACE || is_monospaced || has_space {
        return None;
    }
    let mut entries = entries.clone();
    entries.extend([SPACE_GLYPHS[0].into(), vec![USUAL_SPACE.into()].into()]);
    Some(entries)
}

/// Glyphs of one width.
struct Range {
    first: i64,
    last: i64,
    width: f32,
}

fn width_ranges(document: &Document, entries: &[Object]) -> Option<Vec<Range>> {
    let mut entries = entries.iter().map(|entry| document.dereference(entry).map_or(entry, |(_, it)| it));
    let mut ranges = Vec::new();
    while let Some(first) = entries.next() {
        let first = first.as_i64().ok()?;
        match entries.next()? {
            Object::Array(widths) => {
                for (offset, width) in (0..).zip(widths) {
                    let glyph = first.checked_add(offset)?;
                    ranges.push(Range { first: glyph, last: glyph, width: width.as_float().ok()? });
                }
            }
            last => {
                let width = entries.next()?.as_float().ok()?;
                ranges.push(Range { first, last: last.as_i64().ok()?, width });
            }
        }
    }
    Some(ranges)
}
