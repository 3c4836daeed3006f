//! Removes running headers, footers and page numbers.

use std::collections::{HashMap, HashSet};

use super::lines::Line;

/// Pages that must agree.
const MIN_PAGES: usize = 3;
/// The least distance between a margin and the rest of its page, in units of the font size.
const MARGIN_GAP: f32 = 1.8;

/// What lines at one height of several pages have in common.
#[derive(PartialEq, Eq, Hash)]
enum Sign {
    /// A number that is this much above the page's position in the file.
    PageNumber(i64),
    Text(String),
}

pub(super) fn remove(lines: &mut Vec<Line>) {
    let mut groups = HashMap::<(i32, Sign), Vec<usize>>::new();
    for index in outermost(lines) {
        let line = &lines[index];
        let height = line.y.round() as i32;
        let text = line.plain();
        for number in text.split(|it: char| !it.is_ascii_digit()).filter_map(|it| it.parse::<u32>().ok()) {
            let sign = Sign::PageNumber(i64::from(number) - i64::from(line.page));
            groups.entry((height, sign)).or_default().push(index);
        }
        groups.entry((height, Sign::Text(text))).or_default().push(index);
    }
    let mut running = HashSet::new();
    for ((_, sign), mut group) in groups {
        group.dedup_by_key(|index| lines[*index].page);
        if group.len() >= MIN_PAGES {
            // A repeated text may be the only place that names the document, or the header of a long table.
            let kept = usize::from(matches!(sign, Sign::Text(_)));
            running.extend(group.into_iter().skip(kept));
        }
    }
    let mut indexes = 0..;
    lines.retain(|_| indexes.next().is_some_and(|index| !running.contains(&index)));
}

/// The indexes of the lines at the top and the bottom of each page that stand apart from the others.
fn outermost(lines: &[Line]) -> Vec<usize> {
    let mut found = Vec::new();
    let mut start = 0;
    for page in lines.chunk_by(|a, b| a.page == b.page) {
        let top = page.iter().map(|line| line.y).fold(f32::MIN, f32::max);
        let bottom = page.iter().map(|line| line.y).fold(f32::MAX, f32::min);
        let largest = page.iter().map(|line| line.size).fold(0.0, f32::max);
        let has_other_sizes = page.iter().any(|line| line.size < largest - 2.0);
        for (index, line) in (start..).zip(page) {
            let is_near = |other: &Line| (2.0..MARGIN_GAP * line.size).contains(&(other.y - line.y).abs());
            // Such as "Chapter 3", or the title of a slide.
            let is_title = line.size >= largest && has_other_sizes && line.size > 13.0;
            let is_outermost = top - line.y < 2.0 || line.y - bottom < 2.0;
            if is_outermost && !is_title && !page.iter().any(is_near) {
                found.push(index);
            }
        }
        start += page.len();
    }
    found
}
