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
            ("$19<sup>99</sup>", "", Ok("19.99")),
            ("<sup>$</sup>1,299.<sup>50</sup>", "", Ok("1299.5")),
            ("19<sup>99</sup> €", "de", Ok("19.99")),
            ("<sup>$19</sup>", "", Ok("19")),
            ("<b>19</b><i>.99</i>", "", Ok("19.99")),
            ("1<!-- -->2", "", Ok("12")),
            ("85 m<sup>2</sup>", "", Ok("85")),
            ("10<sup>23</sup>", "", Err("superscript")),
            ("$5<sup>1</sup>", "", Err("superscript")),
            ("<b>100</b><i>80</i> €", "", Err("several elements")),
            ("<del>1</del> <ins>800</ins>", "", Ok("800")),
            ("<s>1</s> <b>2</b> <i>3</i>", "", Err("several elements")),
            ("£1.2m", "", Ok("1200000")),
            ("$3.5 Million", "", Ok("3500000")),
            ("$2bn", "", Ok("2000000000")),
            ("$1.5 billion", "", Ok("1500000000")),
            ("1,2 Mio. €", "", Ok("1200000")),
            ("2 Billionen", "de", Ok("2000000000000")),
            ("12 k€", "fr", Ok("12000")),
            ("2 mil millones", "es", Ok("2000000000")),
            ("₹45 Lakh", "en-IN", Ok("4500000")),
            ("₹1.2 Cr", "", Ok("12000000")),
            ("5,5 млн ₽", "ru", Ok("5500000")),
            ("3千万円", "", Ok("30000000")),
            ("2 billion", "", Err("abbreviated")),
            ("1.2m views", "", Err("abbreviated")),
            ("50 TEUR", "de", Err("abbreviated")),
            ("$5 bill", "", Err("abbreviated")),
            ("3 Bio Eier", "de", Err("abbreviated")),
            ("€ 350.000 k.k.", "nl", Ok("350000")),
            ("$12 T-shirt", "", Ok("12")),
            ("£80 B&amp;B", "", Ok("80")),
            ("20 € B-Ware", "de", Ok("20")),
            ("$5 L", "en-US", Ok("5")),
            ("$5 min. order", "en", Ok("5")),
            ("1 200 mil", "sv", Ok("1200")),
            ("$50k/year", "", Ok("50000")),
            ("₹45 L", "", Ok("4500000")),
            ("$25 T Shirt", "", Err("abbreviated")),
            ("$20 M/L", "en", Err("abbreviated")),
            ("50 т.р.", "ru", Err("abbreviated")),
            ("2 millones y medio", "es", Err("abbreviated")),
            ("2 dozen", "", Err("abbreviated")),
            ("3万五千", "", Err("abbreviated")),
            ("5 m", "", Ok("5")),
            ("500g", "en", Ok("500")),
            ("2 L", "", Ok("2")),
            ("12 mm", "", Ok("12")),
            ("10 min", "", Ok("10")),
            ("22 in stock", "", Ok("22")),
            ("5 м", "", Ok("5")),
            ("1 mile", "", Ok("1")),
            ("16 GB", "", Ok("16")),
            ("-kr 50", "", Ok("-50")),
            ("CHF-50", "", Ok("-50")),
            ("1.234,56-", "de", Ok("-1234.56")),
            ("1.299,-", "", Ok("1299")),
            ("$50 - free delivery", "", Ok("50")),
            ("(22)", "", Ok("22")),
            ("($45.00)", "", Err("negative")),
            ("50-", "", Err("negative")),
            ("TOP-10", "", Err("negative")),
            ("minus 5", "", Err("negative")),
            ("2 ½ baths", "", Ok("2.5")),
            ("¾ cup", "", Ok("0.75")),
            ("2 ⅕", "", Err("more than one")),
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
            ("2026年12月3日 下午3:30", "", Ok("2026-12-03T15:30:00")),
            ("2026년 12월 3일 오후 3시 30분", "", Ok("2026-12-03T15:30:00")),
            ("3 de diciembre de 2026, 3:30 p. m.", "", Ok("2026-12-03T15:30:00")),
            ("12:30 de 3 de mayo de 2026", "", Ok("2026-05-03T12:30:00")),
            ("12:30 am 3. März 2026", "", Ok("2026-03-03T12:30:00")),
            ("3 décembre 2026 à 15h30", "", Ok("2026-12-03T15:30:00")),
            ("03.12.2026, 19.30 Uhr", "", Ok("2026-12-03T19:30:00")),
            ("Dec 3, 2026 at 3 PM", "", Ok("2026-12-03T15:00:00")),
            ("Dec 3, 2026 3:30 PM GMT+8", "", Ok("2026-12-03T15:30:00+08:00")),
            ("Dec 3, 2026 3:30 p.m. EST", "", Ok("2026-12-03T15:30:00-05:00")),
            ("2026-12-03 09:00:00 -05:00", "", Ok("2026-12-03T09:00:00-05:00")),
            ("2026-12-03T09:00-05:00", "", Ok("2026-12-03T09:00:00-05:00")),
            ("<i>3</i><i>12</i><i>2026</i>", "de", Ok("2026-12-03")),
            ("Mon Mar 3 15:30:00 UTC 2025", "", Ok("2025-03-03T15:30:00Z")),
            ("Mon Mar 3 15:30:00 CST 2025", "", Ok("2025-03-03T15:30:00")),
            ("March 3, 2025 3:30p", "", Ok("2025-03-03T15:30:00")),
            ("202612031430", "", Ok("2026-12-03T14:30:00")),
            ("3/12/2569", "th", Ok("2026-12-03")),
            ("3 listopada 2026", "pl", Ok("2026-11-03")),
            ("3 listopada 2026", "", Err("not a recognized date")),
            ("03.12.2026, 19:00–21:00 Uhr", "de", Err("more than one time")),
            ("2026-12-03 09:00-11:00", "", Err("more than one time")),
            ("May 3-5, 2026", "en-US", Err("not a recognized date")),
            ("3–5 May 2026", "en-GB", Err("not a recognized date")),
            ("Updated 2 hours ago, May 2026", "", Err("not a recognized date")),
            ("3/12/2569", "en-GB", Err("another calendar")),
            ("1403/05/12", "", Err("another calendar")),
            ("2026120314", "", Err("Unix time")),
            ("yesterday", "", Err("not a recognized date")),
        ],
    );
}

#[test]
fn booleans_text_and_markdown() {
    check(
        "boolean",
        &[
            ("Yes", "", Ok("true")),
            ("0", "", Ok("false")),
            ("", "", Ok("null")),
            ("maybe", "", Err("neither")),
        ],
    );
    let page =
        "<input type=checkbox checked><input type=radio><div><h2>A</h2><p>b <b>c</b><script>x</script></div>";
    assert_eq!(field("css: input, type: boolean, all: true", HTML, page), Ok(json!([true, false])));
    assert_eq!(field("css: div, type: text", HTML, page), Ok(json!("A\nb c")));
    assert_eq!(field("xpath: //div, type: markdown", HTML, page), Ok(json!("## A\n\nb **c**")));
    assert_eq!(
        field("json: $.body, type: markdown", JSON, r#"{"body": "<li>a<li><i>b</i>"}"#),
        Ok(json!("a\n\n*b*"))
    );
}

#[test]
fn a_regex_does_not_hide_the_markup_between_digits() {
    assert_eq!(
        field(r"css: p, regex: '\$\d+', type: number", HTML, "<p>2 for $19<sup>99</sup>"),
        Ok(json!(19.99))
    );
    assert_eq!(field("css: p, trim: false, type: number", HTML, "<p><i>1</i><i>2</i>"), Ok(json!(12)));
}

#[test]
fn no_text_makes_a_converter_panic() {
    let parts: Vec<&str> =
        "0 12 2026 : . , - – ( ) ½ ² € kr m 万 下午 pm may uhr t z + <sup> </sup> <b> é ٫ h \u{a0}"
            .split(' ')
            .collect();
    let mut random = fastrand::Rng::with_seed(1);
    let page: String = (0..20_000)
        .map(|_| {
            (0..random.usize(1..10))
                .fold("<p></sup>".to_owned(), |text, _| text + parts[random.usize(..parts.len())] + "</b>")
        })
        .collect();
    let extraction = rule(
        "each: {css: p}, fields: {n: {css: ':scope', type: number}, d: {css: ':scope', type: date}}",
        HTML,
        page,
    );
    assert_eq!(extraction.items.len(), 20_000);
}
