//! Recognises documents in binary formats, which servers often send without their type.

use crate::document::{Format, Page};

/// How the name of the main part begins in each Office Open XML format. A ZIP file ends with the names of its parts.
const OFFICE_PARTS: [&str; 3] = ["word/document", "xl/workbook.xml", "ppt/presentation.xml"];
const DIRECTORY_BYTES: usize = 256 << 10;
const OFFICE_EXTENSIONS: [&str; 7] = ["docx", "xlsx", "pptx", "docm", "xlsm", "pptm", "ppsx"];
const OTHER_EXTENSIONS: [&str; 12] =
    ["doc", "xls", "ppt", "docx", "xlsx", "pptx", "odt", "ods", "odp", "rtf", "epub", "djvu"];
/// Parts of media types.
const OTHER_TYPES: [&str; 9] = [
    "msword",
    "ms-excel",
    "ms-powerpoint",
    "officedocument",
    "opendocument",
    "/rtf",
    "/epub",
    "/postscript",
    "djvu",
];

/// The format of a document that is not text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileKind {
    /// Portable Document Format.
    Pdf,
    /// DOCX, XLSX or PPTX.
    Office,
    /// It has text in a format that is not read.
    Unsupported,
}

impl Page<'_> {
    /// `None` for text, and for binary files that are not documents.
    pub fn file_kind(&self) -> Option<FileKind> {
        if self.body.trim_ascii_start().starts_with(b"%PDF-") {
            return Some(FileKind::Pdf);
        }
        let essence = self.essence();
        let extension = self.url.path().rsplit_once('.').map_or("", |(_, extension)| extension);
        let is_named = |extensions: &[&str]| extensions.iter().any(|it| it.eq_ignore_ascii_case(extension));
        if self.body.starts_with(b"PK\x03\x04")
            && (essence.contains("officedocument") || is_named(&OFFICE_EXTENSIONS) || self.has_office_part())
        {
            return Some(FileKind::Office);
        }
        if self.format() != Format::Binary {
            return None;
        }
        if essence == "application/pdf" {
            return Some(FileKind::Pdf);
        }
        let is_document = is_named(&OTHER_EXTENSIONS) || OTHER_TYPES.iter().any(|it| essence.contains(it));
        is_document.then_some(FileKind::Unsupported)
    }

    fn has_office_part(&self) -> bool {
        let end = &self.body[self.body.len().saturating_sub(DIRECTORY_BYTES)..];
        OFFICE_PARTS.iter().any(|part| end.windows(part.len()).any(|window| window == part.as_bytes()))
    }
}
