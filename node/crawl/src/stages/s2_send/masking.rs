//! Keeps a crawl's session and passwords out of its archive. A core.

use bytes::Bytes;
use dolomedes_options::redact::MASK;

/// A response head without the values of its cookies and tokens. The names and attributes of cookies stay.
pub(crate) fn response_head(head: &[u8]) -> Bytes {
    let mut masked = Vec::with_capacity(head.len());
    for line in head.split_inclusive(|byte| *byte == b'\n') {
        match secret_range(line) {
            Some((start, end)) => masked.extend([&line[..start], MASK.as_bytes(), &line[end..]].concat()),
            None => masked.extend_from_slice(line),
        }
    }
    masked.into()
}

fn secret_range(line: &[u8]) -> Option<(usize, usize)> {
    let line = line.trim_ascii_end();
    let start = memchr::memmem::find(line, b": ")? + 2;
    let name = str::from_utf8(&line[..start - 2]).ok()?;
    if name == "set-cookie" {
        let end = memchr::memchr(b';', line).unwrap_or(line.len());
        return Some((memchr::memchr(b'=', &line[..end]).map_or(start, |at| at + 1), end));
    }
    let words = [
        "authorization",
        "authentication-info",
        "auth-token",
        "access-token",
        "refresh-token",
        "api-key",
        "session",
        "jwt",
    ];
    words.iter().any(|word| name.contains(word)).then_some((start, line.len()))
}

/// A request's head and body, without the passwords in that body and the values of the headers that are private.
pub(crate) fn request(head: &[u8], body: &[u8], is_private: impl Fn(&str) -> bool) -> Bytes {
    let masked = str::from_utf8(body).ok().and_then(dolomedes_rules::secrets::mask_body);
    let mut request = Vec::with_capacity(head.len() + body.len());
    for line in head.split_inclusive(|byte| *byte == b'\n') {
        let name = memchr::memmem::find(line, b": ").and_then(|end| str::from_utf8(&line[..end]).ok());
        match (name, &masked) {
            (Some("content-length"), Some(body)) => {
                request.extend(format!("content-length: {}\r\n", body.len()).bytes());
            }
            (Some(name), _) if is_private(name) => request.extend(format!("{name}: [redacted]\r\n").bytes()),
            _ => request.extend_from_slice(line),
        }
    }
    request.extend_from_slice(masked.as_ref().map_or(body, String::as_bytes));
    request.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn masked_messages_stay_valid() {
        let head =
            "HTTP/1.1 200 OK\r\nset-cookie: s=SECRET; Path=/\r\nx-auth-token: SECRET\r\netag: a=b\r\n\r\n";
        assert_eq!(response_head(head.as_bytes()), head.replace("SECRET", MASK));
        let masked =
            request(b"POST / HTTP/1.1\r\ncontent-length: 4\r\nx: 1\r\n\r\n", b"pw=x", |name| name == "x");
        assert_eq!(masked, "POST / HTTP/1.1\r\ncontent-length: 11\r\nx: [redacted]\r\n\r\npw=REDACTED");
    }
}
