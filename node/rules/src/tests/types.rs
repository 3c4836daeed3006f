use super::*;

/// Each case is text, a locale, and the value or a part of the error.
fn check(kind: &str, cases: &[(&str, &str, Result<&str, &str>)]) {
    for (text, locale, expected) in cases {
        let locale = if locale.is_empty() { String::new() } else { format!(", locale: {locale}") };
        match (field(&format!("css: p, type: {kind}{locale}"), HTML, format!("<p>{text}")), expected) {
            (Ok(value), Ok(expected)) if value.to_string().trim_matches('"') == *expected => {}
            (Err(error), Err(expected)) if error.contains(expected) => {}
            (actual, _) => panic!("{text}: {actual:?}, expected {expected:?}"),
        }
    }
}

#[test]
fn numbers() {
    check(
        "number",
        &[
            ("1.299,00 €", "", Ok("1299")),
            ("$1,299.50", "", Ok("1299.5")),
            ("¥1,299", "", Ok("1299")),
            ("１，２９９円", "", Ok("1299")),
            ("1\u{202f}299,5", "", Ok("1299.5")),
            ("CHF 1’299.–", "", Ok("1299")),
            ("Rs.1,29,999", "", Ok("129999")),
            ("$.99", "", Ok("0.99")),
            ("0.125", "", Ok("0.125")),
            ("−$5", "", Ok("-5")),
            ("Sale - $5", "", Ok("5")),
            ("SKU-5", "", Ok("5")),
            ("1e3", "", Ok("1000")),
            ("9007199254740993", "", Ok("9007199254740993")),
            ("", "", Ok("null")),
            ("1,299", "en", Ok("1299")),
            ("1,299", "no", Ok("1.299")),
            ("1,299", "es_MX", Ok("1299")),
            ("1,299", "", Err("ambiguous")),
            ("12.50", "de", Err("separators")),
            ("1.2.3", "", Err("separators")),
            ("10-20", "", Err("more than one")),
            ("1.2K", "", Err("abbreviated")),
            ("free", "", Err("not a number")),
            ("1e999", "", Err("not a number")),
        ],
    );
}

#[test]
fn dates() {
    check(
        "date",
        &[
            ("2025-03-04", "", Ok("2025-03-04")),
            ("2025-03-04T05:06:07+0200", "", Ok("2025-03-04T05:06:07+02:00")),
            ("2025-03-04T05:06Z", "", Ok("2025-03-04T05:06:00Z")),
            ("2025-03-04 05:06:07.5", "", Ok("2025-03-04T05:06:07.500")),
            ("Tue, 04 Mar 2025 05:06:07 GMT", "", Ok("2025-03-04T05:06:07Z")),
            ("1700000000000", "", Ok("2023-11-14T22:13:20Z")),
            ("March 4th, 2025 at 12:30 a.m. by Jan", "", Ok("2025-03-04T00:30:00")),
            ("mar. 4 févr. 2025", "", Ok("2025-02-04")),
            ("2025年3月4日", "", Ok("2025-03-04")),
            ("04.03.2025", "", Ok("2025-03-04")),
            ("3/24/2025", "", Ok("2025-03-24")),
            ("03/04/2025", "en-US", Ok("2025-03-04")),
            ("03/04/2025", "en-GB", Ok("2025-04-03")),
            ("03/04/2025", "", Err("ambiguous")),
            ("2025-02-30", "", Err("not a recognized date")),
            ("yesterday", "", Err("not a recognized date")),
        ],
    );
}
