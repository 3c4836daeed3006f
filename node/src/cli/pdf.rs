//! The child process that parses one PDF file; see [`dolomedes_items::pdf`].

use std::{
    collections::HashSet,
    io::{Read as _, Write as _},
    process::ExitCode,
    sync::mpsc,
    time::Duration,
};

use dolomedes_items::pdf::{MAX_CONTENT, Reply, Request};
use pdf_inspector::{MarkdownOptions, PdfOptions, ScanStrategy};
use rustix::process::{Resource, Rlimit, setrlimit};

const TIMEOUT: Duration = Duration::from_secs(60);
const MAX_MEMORY: u64 = 1 << 30;
const STACK_BYTES: usize = 32 << 20;
/// Page numbers in a note, and bytes of a property.
const PAGES_SHOWN: usize = 10;
const MAX_PROPERTY: usize = 4 << 10;

pub(super) fn run(request: &str) -> ExitCode {
    let reply = read(request).unwrap_or_else(|error| Reply::failed(format!("cannot read the PDF: {error}")));
    let written = serde_json::to_vec(&reply).ok().and_then(|json| std::io::stdout().write_all(&json).ok());
    if written.is_some() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn read(request: &str) -> anyhow::Result<Reply> {
    let (request, mut file): (Request, _) = (serde_json::from_str(request)?, Vec::new());
    std::io::stdin().read_to_end(&mut file)?;
    for (resource, limit) in [(Resource::Data, MAX_MEMORY), (Resource::Core, 0)] {
        // Fails only if the limit is lower already.
        let _ = setrlimit(resource, Rlimit { current: Some(limit), maximum: Some(limit) });
    }
    let (sender, parsed) = mpsc::channel();
    std::thread::Builder::new()
        .stack_size(STACK_BYTES)
        .spawn(move || _ = sender.send(parse(&file, request)))?;
    parsed
        .recv_timeout(TIMEOUT)
        .map_err(|_| anyhow::anyhow!("it took longer than {} s", TIMEOUT.as_secs()))?
}

fn parse(file: &[u8], Request { markdown, main }: Request) -> anyhow::Result<Reply> {
    let mut options = PdfOptions::default();
    options.detection.strategy = ScanStrategy::Full;
    options.markdown = MarkdownOptions {
        detect_headers: markdown,
        detect_lists: markdown,
        detect_code: markdown,
        detect_bold: markdown,
        detect_italic: markdown,
        format_urls: markdown,
        include_links: markdown,
        detect_underline: false,
        include_page_numbers: true,
        remove_page_numbers: main,
        strip_headers_footers: main,
        ..MarkdownOptions::default()
    };
    let found = pdf_inspector::process_pdf_mem_with_options(file, options)?;
    let (text, with_text) = without_page_marks(&found.markdown.unwrap_or_default());
    let (mut content, mut notes) = (Some(text).filter(|text| !text.is_empty()), Vec::new());
    let (lacking, doubtful): (Vec<u32>, Vec<u32>) = (1..=found.page_count)
        .filter(|page| !with_text.contains(page) || found.pages_needing_ocr.contains(page))
        .partition(|page| !with_text.contains(page));
    for (pages, what) in [
        (lacking, "are blank, scanned or damaged, so their text is missing"),
        (doubtful, "may have more text in images"),
    ] {
        let shown: Vec<String> = pages.iter().take(PAGES_SHOWN).map(u32::to_string).collect();
        if content.is_some() && !pages.is_empty() {
            notes.push(format!(
                "{} of the PDF's {} pages {what}: {}",
                pages.len(),
                found.page_count,
                shown.join(", ")
            ));
        }
    }
    if content.is_none() {
        notes.push("the PDF has no readable text; it is probably a scan, which needs OCR".to_owned());
    } else if found.has_encoding_issues {
        notes.push("some of the PDF's fonts cannot be decoded, so its text may be garbled".to_owned());
    }
    if let Some(text) = content.as_mut().filter(|text| text.len() > MAX_CONTENT) {
        text.truncate(text.floor_char_boundary(MAX_CONTENT));
        notes.push("the PDF's text exceeds 8 MiB; the content was truncated".to_owned());
    }
    let property = |text: Option<String>| {
        text.map(|text| text[..text.floor_char_boundary(MAX_PROPERTY)].trim().to_owned())
            .filter(|text| !text.is_empty())
    };
    let dates = [found.creation_date, found.mod_date].map(|date| iso_date(&date?));
    Ok(Reply { content, notes, subject: property(found.subject), author: property(found.author), dates })
}

/// The text without the lines that mark the start of a page, and the pages that have any.
fn without_page_marks(marked: &str) -> (String, HashSet<u32>) {
    let (mut text, mut pages, mut page) = (String::new(), HashSet::new(), 1);
    for line in marked.lines() {
        match line.strip_prefix("<!-- Page ").and_then(|rest| rest.strip_suffix(" -->")?.parse().ok()) {
            Some(number) => page = number,
            None if line.is_empty() && text.ends_with("\n\n") => {}
            None => {
                pages.extend((!line.trim().is_empty()).then_some(page));
                text.extend([line, "\n"]);
            }
        }
    }
    (text.trim().to_owned(), pages)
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
