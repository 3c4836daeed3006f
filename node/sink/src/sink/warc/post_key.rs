//! The URL under which replay tools look for a request with a body, so that it does not answer a GET of its URL. It follows
//! what pywb 2.10 looks up.

use std::{borrow::Cow, collections::HashMap, fmt};

use data_encoding::BASE64;
use memchr::memmem;
use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;
use url::form_urlencoded::Serializer;

use super::cdxj::content_type;

/// Characters of a body that count.
const MAX_QUERY: usize = 4_096;
const MAX_DEPTH: usize = 128;

/// `request` is the head and the body.
pub(super) fn with_body<'a>(url: &'a str, request: &[u8]) -> Cow<'a, str> {
    let method = String::from_utf8_lossy(request.split(|byte| *byte == b' ').next().unwrap_or_default());
    let Some(end) = memmem::find(request, b"\r\n\r\n").filter(|_| method != "GET") else { return url.into() };
    let (head, body) = request.split_at(end + 4);
    let mut key = format!("{url}{}__wb_method={method}", if url.contains('?') { '&' } else { '?' });
    if matches!(&*method, "POST" | "PUT") && !body.is_empty() {
        let query = query_of(&content_type(head).unwrap_or_default(), body);
        if !query.is_empty() {
            key.push('&');
            key.extend(query.chars().take(MAX_QUERY));
        }
    }
    key.into()
}

fn query_of(media_type: &str, body: &[u8]) -> String {
    let text = str::from_utf8(body).ok();
    let query = match media_type {
        "application/x-www-form-urlencoded" => text.map(|text| {
            percent_encoding::percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned()
        }),
        "application/json" => Some(text.and_then(from_json).unwrap_or_default()),
        "text/plain" => text.and_then(from_json),
        "multipart/form-data" => from_parts(&String::from_utf8_lossy(body)),
        _ => None,
    };
    query.unwrap_or_else(|| format!("__wb_post_data={}", BASE64.encode(&body[..body.len().min(MAX_QUERY)])))
}

fn from_parts(body: &str) -> Option<String> {
    let (boundary, rest) = body.split_once("\r\n")?;
    let mut pairs = Serializer::new(String::new());
    for part in rest.split(&format!("\r\n{boundary}")) {
        let Some((head, value)) = part.split_once("\r\n\r\n") else { continue };
        pairs.append_pair(head.split_once(" name=\"")?.1.split('"').next()?, value);
    }
    Some(pairs.finish())
}

fn from_json(text: &str) -> Option<String> {
    let mut flat = Flat { pairs: Serializer::new(String::new()), counts: HashMap::new() };
    flat.add("", serde_json::from_str(text).ok()?, 0)?;
    Some(flat.pairs.finish())
}

/// Each scalar under the name of its nearest member, numbered if that name repeats.
struct Flat<'a> {
    pairs: Serializer<'a, String>,
    counts: HashMap<String, u32>,
}

impl Flat<'_> {
    fn add(&mut self, name: &str, value: &RawValue, depth: usize) -> Option<()> {
        let json = (depth < MAX_DEPTH).then(|| value.get())?;
        if json.starts_with('{') {
            for (name, member) in serde_json::from_str::<Members<'_>>(json).ok()?.0 {
                self.add(&name, member, depth + 1)?;
            }
        } else if json.starts_with('[') {
            for element in serde_json::from_str::<Vec<&RawValue>>(json).ok()? {
                self.add(name, element, depth + 1)?;
            }
        } else if !name.is_empty() {
            let text = match serde_json::from_str(json).ok()? {
                serde_json::Value::String(text) => text,
                serde_json::Value::Number(number) if number.is_f64() => number.as_f64()?.to_string(),
                other => other.to_string(),
            };
            let count = self.counts.entry(name.to_owned()).or_default();
            *count += 1;
            let name = if *count == 1 { name.to_owned() } else { format!("{name}.{count}_") };
            self.pairs.append_pair(&name, &text);
        }
        Some(())
    }
}

/// The members of an object in the order in which they were sent.
struct Members<'a>(Vec<(String, &'a RawValue)>);

impl<'de> Deserialize<'de> for Members<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Members(Vec::new()))
    }
}

impl<'de> Visitor<'de> for Members<'de> {
    type Value = Self;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some(member) = map.next_entry()? {
            self.0.push(member);
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_those_of_pywb() {
        const PARTS: &str = "--b\r\nContent-Disposition: form-data; name=\"q\"\r\n\r\na b\r\n--b--\r\n";
        for (method, media_type, body, expected) in [
            (
                "POST",
                "application/json",
                r#"{"z": {"id": 1.0}, "id": [true, null], "q": "a b"}"#,
                "&id=1&id.2_=true&id.3_=null&q=a+b",
            ),
            ("POST", "application/json", "[1]", ""),
            ("POST", "application/x-www-form-urlencoded; charset=utf-8", "q=a+b%21", "&q=a b!"),
            ("PUT", "text/plain", "ask", "&__wb_post_data=YXNr"),
            ("POST", "multipart/form-data; boundary=b", PARTS, "&q=a+b"),
            ("PATCH", "application/json", r#"{"a": 1}"#, ""),
        ] {
            let request = format!("{method} / HTTP/1.1\r\nContent-Type: {media_type}\r\n\r\n{body}");
            assert_eq!(with_body("/", request.as_bytes()), format!("/?__wb_method={method}{expected}"));
        }
    }
}
