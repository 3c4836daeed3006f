//! The `Content-Disposition` header (RFC 6266). A core.

use http::{HeaderMap, header::CONTENT_DISPOSITION};

/// The standard says ISO-8859-1, but many servers send UTF-8.
fn decode(bytes: &[u8]) -> String {
    match str::from_utf8(bytes) {
        Ok(text) => text.to_owned(),
        Err(_) => encoding_rs::WINDOWS_1252.decode(bytes).0.into_owned(),
    }
}

pub(super) fn of(headers: &HeaderMap) -> Option<String> {
    headers.get(CONTENT_DISPOSITION).map(|value| decode(value.as_bytes()))
}

fn parameter(header: &str, wanted: &str) -> Option<String> {
    let mut parameters = vec![String::new()];
    let mut is_quoted = false;
    let mut characters = header.chars().peekable();
    while let Some(character) = characters.next() {
        match character {
            '"' => is_quoted = !is_quoted,
            ';' if !is_quoted => parameters.push(String::new()),
            // Other backslashes are those of a Windows path.
            '\\' if is_quoted => {
                parameters.last_mut()?.push(characters.next_if(|it| "\"\\".contains(*it)).unwrap_or('\\'))
            }
            _ => parameters.last_mut()?.push(character),
        }
    }
    let mut pairs = parameters.iter().filter_map(|parameter| parameter.split_once('='));
    let (_, value) = pairs.find(|(name, _)| name.trim().eq_ignore_ascii_case(wanted))?;
    Some(value.trim().to_owned()).filter(|value| !value.is_empty())
}

pub(super) fn file_name(header: &str) -> Option<String> {
    // Its form is `CHARSET'LANGUAGE'NAME` (RFC 8187).
    if let Some(extended) = parameter(header, "filename*")
        && let [charset, _, name] = Vec::from_iter(extended.splitn(3, '\''))[..]
        && !name.is_empty()
    {
        let encoding = encoding_rs::Encoding::for_label(charset.as_bytes()).unwrap_or(encoding_rs::UTF_8);
        let bytes = Vec::from_iter(percent_encoding::percent_decode_str(name));
        if let Some(name) = encoding.decode_without_bom_handling_and_without_replacement(&bytes) {
            return Some(name.into_owned());
        }
    }
    parameter(header, "filename")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_read_as_browsers_read_them() {
        for (header, expected) in [
            (&b"attachment; filename=\"\xfcber.pdf\""[..], Some("über.pdf")),
            ("attachment; FILENAME = über.pdf".as_bytes(), Some("über.pdf")),
            (br#"attachment; filename="a;\"b\".pdf"; size=1"#, Some("a;\"b\".pdf")),
            (br#"attachment; note="filename=x"; filename=a.pdf"#, Some("a.pdf")),
            (b"attachment; filename=a.pdf; filename*=iso-8859-1'de'%A3.pdf", Some("£.pdf")),
            (b"attachment; filename*=UTF-8''%A3.pdf; filename=a.pdf", Some("a.pdf")),
            (b"attachment; xfilename=a.pdf", None),
        ] {
            assert_eq!(file_name(&decode(header)).as_deref(), expected);
        }
    }
}
