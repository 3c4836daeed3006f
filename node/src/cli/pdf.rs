//! The child process that parses one PDF file; see [`dolomedes_sink::items::pdf`].

use std::{
    io::{Read as _, Write as _},
    process::ExitCode,
    sync::mpsc,
    time::Duration,
};

use dolomedes_sink::items::pdf::{MAX_CONTENT, Reply, Request};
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
        remove_page_numbers: main,
        strip_headers_footers: main,
        ..MarkdownOptions::default()
    };
    let found = pdf_inspector::process_pdf_mem_with_options(file, options)?;
    let (mut content, mut notes) =
        (found.markdown.map(|text| text.trim().to_owned()).filter(|text| !text.is_empty()), Vec::new());
    if content.is_none() {
        notes.push("the PDF has no readable text; it is probably a scan, which needs OCR".to_owned());
    } else if !found.pages_needing_ocr.is_empty() {
        let pages: Vec<String> =
            found.pages_needing_ocr.iter().take(PAGES_SHOWN).map(u32::to_string).collect();
        let count = found.pages_needing_ocr.len();
        notes.push(format!(
            "{count} of the PDF's {} pages may be scans and lack their text, such as {}",
            found.page_count,
            pages.join(", ")
        ));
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
