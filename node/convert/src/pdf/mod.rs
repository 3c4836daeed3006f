//! Reads a PDF file. The library decodes its text and puts the lines in reading order. Its own layout invents tables and
//! joins words, so [`blocks`] does that part.

mod blocks;
mod fonts;
mod lines;
mod margins;
mod right_to_left;
mod superscripts;
mod table;

use std::collections::BTreeMap;

use dolomedes_items::documents::{Reply, Request};
use dolomedes_page::metadata::Metadata;
use lopdf::Document;
use pdf_inspector::{PdfOptions, ScanStrategy, TextItem, types::ItemType};

/// Page numbers in a note.
const PAGES_SHOWN: usize = 10;
/// A scanned page has less text than this, such as a stamp, and images of this area in square points: half of an A4 page.
const STAMP_CHARS: usize = 100;
const SCAN_AREA: f32 = 250_000.0;
/// A page without text whose drawing is longer probably has outlines of letters.
const OUTLINE_BYTES: usize = 20_000;

pub(super) fn parse(file: &[u8], request: Request) -> anyhow::Result<Reply> {
    let found = pdf_inspector::detect_pdf_mem(file)?;
    let mut document = Document::load_mem(file).ok();
    let repaired = document.as_mut().and_then(repair);
    let file = repaired.as_deref().unwrap_or(file);
    let items = pdf_inspector::extract_text_with_positions_mem(file)?;
    let mut unread = unread_pages(&items, document.as_ref());
    drop(document);

    let mut lines = lines::read(items, request.markdown);
    if request.main {
        margins::remove(&mut lines);
    }
    let mut text = blocks::write(&lines, request.markdown);
    let mut notes = Vec::new();
    if text.len() < STAMP_CHARS * unread.len() || Metadata::detect_language(&text).is_none() {
        // The library's full pass judges the fonts, and finds the invisible text that OCR puts behind a scan.
        let mut options = PdfOptions::default();
        options.detection.strategy = ScanStrategy::Full;
        let full = pdf_inspector::process_pdf_mem_with_options(file, options)?;
        if full.has_encoding_issues {
            notes.push("some of the PDF's fonts cannot be decoded, so its text may be garbled".to_owned());
        }
        let hidden = full.markdown.unwrap_or_default();
        if !unread.is_empty() && hidden.len() > text.len() + STAMP_CHARS * unread.len() {
            text = hidden;
            unread.clear();
        }
    } else if is_garbled(&text) {
        notes.push("some of the PDF's fonts cannot be decoded, so its text may be garbled".to_owned());
    }
    if right_to_left::is_reversed(&text) {
        notes.push("the PDF's right-to-left text is not in reading order".to_owned());
    }
    if text.is_empty() {
        notes = vec!["the PDF has no readable text; it is probably a scan, which needs OCR".to_owned()];
    } else if !unread.is_empty() {
        let shown: Vec<String> = unread.iter().take(PAGES_SHOWN).map(u32::to_string).collect();
        notes.push(format!(
            "{} of the PDF's {} pages are images or damaged, so their text is missing: {}",
            unread.len(),
            found.page_count,
            shown.join(", ")
        ));
    }
    Ok(Reply {
        content: (!text.is_empty()).then_some(text),
        notes,
        title: found.title.filter(|title| !matches!(&*title.to_lowercase(), "untitled" | "(anonymous)")),
        subject: found.subject,
        author: found.author,
        dates: [found.creation_date, found.mod_date].map(|date| iso_date(&date?)),
    })
}

/// The file in a form that the library reads correctly, if it needs one.
fn repair(document: &mut Document) -> Option<Vec<u8>> {
    if document.is_encrypted() || document.was_encrypted() {
        return None;
    }
    let has_new_spaces = fonts::repair_spaces(document);
    if !superscripts::shrink(document) && !has_new_spaces {
        return None;
    }
    let mut file = Vec::new();
    document.save_to(&mut file).ok()?;
    Some(file)
}

/// Whether over 1 % of the characters stand for glyphs that their font does not name.
fn is_garbled(text: &str) -> bool {
    text.matches('\u{fffd}').count() * 100 > text.chars().count()
}

/// The pages that show something but give no text. A blank page is not among them.
fn unread_pages(items: &[TextItem], document: Option<&Document>) -> Vec<u32> {
    #[derive(Default)]
    struct Shown {
        chars: usize,
        image_area: f32,
    }
    let mut pages = BTreeMap::<u32, Shown>::new();
    for item in items {
        let page = pages.entry(item.page).or_default();
        match item.item_type {
            ItemType::Image => page.image_area += item.width * item.height,
            ItemType::Link(_) => {}
            ItemType::Text | ItemType::FormField => page.chars += item.text.trim().chars().count(),
        }
    }
    let mut unread = Vec::new();
    for (number, page) in &pages {
        if page.chars < STAMP_CHARS && page.image_area > SCAN_AREA {
            unread.push(*number);
        }
    }
    let Some(document) = document else { return unread };
    for (number, id) in document.get_pages() {
        if pages.get(&number).is_some_and(|page| page.chars > 0) {
            continue;
        }
        let drawing = document.get_page_content(id);
        // Word writes a space on a blank page.
        let shown_runs = drawing.windows(2).filter(|it| matches!(*it, b"Tj" | b"TJ")).count();
        let is_lost = drawing.is_empty()
            && document.get_page_contents(id).iter().any(|stream| document.get_object(*stream).is_err());
        if shown_runs > 5 || drawing.len() > OUTLINE_BYTES || is_lost {
            unread.push(number);
        }
    }
    unread.sort_unstable();
    unread.dedup();
    unread
}

/// Converts `D:20261203143000+01'00'` (ISO 32000, section 7.9.4).
fn iso_date(text: &str) -> Option<String> {
    let text = text.trim_start_matches("D:").replace('\'', "");
    let (stamp, zone) = text.split_at(text.find(['Z', '+', '-']).unwrap_or(text.len()));
    let Ok(local) = chrono::NaiveDateTime::parse_from_str(stamp, "%Y%m%d%H%M%S") else {
        return chrono::NaiveDate::parse_from_str(stamp.get(..8)?, "%Y%m%d")
            .ok()
            .map(|date| date.to_string());
    };
    let offset = if zone.starts_with('Z') {
        Some("Z".to_owned())
    } else {
        zone.parse::<chrono::FixedOffset>().ok().map(|it| it.to_string())
    };
    Some(format!("{}T{}{}", local.date(), local.time(), offset.unwrap_or_default()))
}
