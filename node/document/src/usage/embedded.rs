//! The reservation that a file has in its own metadata: in XMP for a PDF, and in the package document for an EPUB. A core.

use std::{
    io::{Cursor, Read},
    sync::LazyLock,
};

use flate2::read::ZlibDecoder;
use memchr::memmem::{find, find_iter};
use regex::bytes::Regex;

/// The metadata that is unpacked from one file.
const MAX_BYTES: usize = 16 << 20;
/// How far a stream's data may be from the word `/Metadata` in its dictionary.
const DICTIONARY_BYTES: usize = 256;
const NAMESPACE: &[u8] = b"w3.org/ns/tdmrep";

/// The value of `tdm:reservation`. If there are several, the stricter one counts.
pub(super) fn reservation(file: &[u8]) -> Option<&'static str> {
    let start = &file[..file.len().min(1_024)];
    let metadata = if start.starts_with(b"PK") && find(file, b"META-INF/container.xml").is_some() {
        of_epub(file)?
    } else if find(start, b"%PDF-").is_some() {
        of_pdf(file)
    } else {
        return None;
    };

    // It is an element, an attribute, or the name of a `meta` element.
    static VALUE: LazyLock<Option<Regex>> = LazyLock::new(|| {
        Regex::new(
            r#"(?-u):reservation(?:(?:["']\s+content)?\s*=\s*["']|(?:["'\s][^<>]*)?>)\s*([01])\s*["'<]"#,
        )
        .ok()
    });
    find(&metadata, NAMESPACE).or_else(|| find(&metadata, b"tdm:reservation"))?;
    VALUE.as_ref()?.captures_iter(&metadata).map(|found| if &found[1] == b"1" { "1" } else { "0" }).max()
}

fn append(metadata: &mut Vec<u8>, part: impl Read) -> bool {
    part.take(MAX_BYTES.saturating_sub(metadata.len()) as u64).read_to_end(metadata).is_ok()
}

fn of_pdf(file: &[u8]) -> Vec<u8> {
    let mut metadata = Vec::new();
    let mut read = 0;
    for at in find_iter(file, b"/Metadata") {
        let dictionary = &file[at..file.len().min(at + DICTIONARY_BYTES)];
        let Some(length) = find(dictionary, b"stream").filter(|_| at >= read) else { continue };
        if find(&dictionary[..length], b"endobj").is_some() {
            continue;
        }

        let start = at + length + b"stream".len();
        read = find(&file[start..], b"endstream").map_or(file.len(), |length| start + length);
        let data = file[start..read].trim_ascii_start();
        if !append(&mut metadata, ZlibDecoder::new(data)) {
            append(&mut metadata, data);
        }
    }
    metadata
}

fn of_epub(file: &[u8]) -> Option<Vec<u8>> {
    let mut archive = zip::ZipArchive::new(Cursor::new(file)).ok()?;
    let mut metadata = Vec::new();
    for index in 0..archive.len() {
        if let Ok(part) = archive.by_index(index)
            && part.name_raw().ends_with(b".opf")
        {
            append(&mut metadata, part);
        }
    }
    Some(metadata)
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    fn pdf(data: &[u8]) -> Vec<u8> {
        [b"%PDF-1.7 <</Metadata 2 0 R>> endobj 2 0 obj <</Type/Metadata>>stream\r\n", data, b"\nendstream"]
            .concat()
    }

    fn epub(package: &str) -> Vec<u8> {
        let mut archive = zip::ZipWriter::new(Cursor::new(Vec::new()));
        let options = zip::write::SimpleFileOptions::default();
        archive.start_file("META-INF/container.xml", options).unwrap();
        archive.start_file("book/content.opf", options).unwrap();
        archive.write_all(package.as_bytes()).unwrap();
        archive.finish().unwrap().into_inner()
    }

    #[test]
    fn every_notation_is_read_in_every_container() {
        for (xml, expected) in [
            ("<tdm:reservation>1</tdm:reservation>", Some("1")),
            ("<a xmlns:t='http://www.w3.org/ns/tdmrep/' t:reservation = '0'/>", Some("0")),
            (r#"<meta property="tdm:reservation"> 1 </meta>"#, Some("1")),
            (r#"<meta name="tdm:reservation" content="1"/>"#, Some("1")),
            ("<tdm:reservation>0</tdm:reservation><tdm:reservation>1</tdm:reservation>", Some("1")),
            ("<tdm:reservation>10</tdm:reservation>", None),
            ("<hotel:reservation>1</hotel:reservation>", None),
        ] {
            let mut packed = flate2::write::ZlibEncoder::new(Vec::new(), flate2::Compression::fast());
            packed.write_all(xml.as_bytes()).unwrap();
            for file in [pdf(xml.as_bytes()), pdf(&packed.finish().unwrap()), epub(xml)] {
                assert_eq!(reservation(&file), expected, "{xml}");
            }
            assert_eq!(reservation(xml.as_bytes()), None);
        }
    }
}
