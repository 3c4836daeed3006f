//! Reads DOCX, XLSX and PPTX files.

use chrono::DateTime;
use dolomedes_items::documents::{Reply, Request};
use undoc::render::{RenderOptions, to_markdown, to_text};

pub(super) fn parse(file: &[u8], request: Request) -> anyhow::Result<Reply> {
    let document = undoc::parse_bytes(file)?;
    let options = RenderOptions {
        // They would point to files that are not written.
        include_images: false,
        max_heading_level: 6,
        preserve_line_breaks: true,
        include_headers_footers: !request.main,
        ..RenderOptions::default()
    };
    let text =
        if request.markdown { to_markdown(&document, &options) } else { to_text(&document, &options) }?;
    let properties = document.metadata;
    Ok(Reply {
        content: Some(text.trim().to_owned()),
        notes: Vec::new(),
        title: properties.title,
        subject: properties.subject.or(properties.description),
        author: properties.author,
        dates: [properties.created, properties.modified]
            .map(|date| date.filter(|date| DateTime::parse_from_rfc3339(date).is_ok())),
    })
}
