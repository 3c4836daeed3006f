//! Reads DOCX, XLSX and PPTX files. They become HTML first, so that their content is written like a page's.

mod docx;
mod sheets;
mod slides;

use chrono::DateTime;
use dolomedes_document::scan::ContentType;
use dolomedes_items::documents::{Reply, Request};
use dolomedes_page::{
    content::{Content, ContentFormat},
    document::Page,
};
use undoc::OoxmlContainer;

const ONLY_IMAGES: &str = "the document has only images; it is probably a scan, which needs OCR";

pub(super) fn parse(file: &[u8], request: Request) -> anyhow::Result<Reply> {
    let parts = OoxmlContainer::from_bytes(file.to_vec())?;
    let properties = parts.parse_core_metadata().unwrap_or_default();
    let mut notes = Vec::new();
    let html = if parts.exists("xl/workbook.xml") {
        sheets::to_html(file, &mut notes)?
    } else if parts.exists("ppt/presentation.xml") {
        slides::to_html(&undoc::parse_bytes(file)?, request.main)
    } else {
        docx::to_html(&parts, request, &mut notes)?
    };
    let format = if request.markdown { ContentFormat::Markdown } else { ContentFormat::Text };
    let content_type = ContentType::parse("text/html; charset=utf-8");
    let page =
        Page { url: &"about:blank".parse()?, content_type: content_type.as_ref(), body: html.as_bytes() };
    let (content, content_notes) = dolomedes_page::content::of(&page, Content { format, main: false });
    notes.extend(content_notes);
    if content.as_deref() == Some("") && parts.list_files().iter().any(|name| name.contains("/media/")) {
        notes.push(ONLY_IMAGES.to_owned());
        notes.dedup();
    }
    Ok(Reply {
        content,
        notes,
        title: properties.title,
        subject: properties.subject.or(properties.description),
        author: properties.author,
        dates: [properties.created, properties.modified]
            .map(|date| date.filter(|date| DateTime::parse_from_rfc3339(date).is_ok())),
    })
}

fn escape(text: &str) -> String {
    let text = text.replace('&', "&amp;").replace('<', "&lt;").replace('"', "&quot;");
    text.replace("\r\n", "\n").replace('\n', "<br>")
}
