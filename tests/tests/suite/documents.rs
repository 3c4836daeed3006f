//! `--metadata`, and the content of PDF files.

use dolomedes_tests::site::{Reply, Request, Site};

use crate::mini::{DEADLINE, crawl};

/// A file whose first page has this content stream. With `has_second`, a page follows whose content is lost.
fn pdf(content: &str, has_second: bool) -> Vec<u8> {
    let objects = [
        "<</Type/Catalog/Pages 2 0 R>>".to_owned(),
        format!("<</Type/Pages/Kids[3 0 R{}>>", if has_second { " 7 0 R]/Count 2" } else { "]/Count 1" }),
        "<</Type/Page/Parent 2 0 R/MediaBox[0 0 612 792]/Contents 4 0 R/Resources<</Font<</F 5 0 R>>>>>>"
            .to_owned(),
        format!("<</Length {}>>\nstream\n{content}\nendstream", content.len()),
        "<</Type/Font/Subtype/Type1/BaseFont/Helvetica/Encoding/WinAnsiEncoding>>".to_owned(),
        "<</Title(Spiders)/Author(Field Station)/CreationDate(D:20261203143000+01'00')>>".to_owned(),
        "<</Type/Page/Parent 2 0 R/MediaBox[0 0 612 792]/Contents 9 0 R>>".to_owned(),
    ];
    let (mut file, mut table) = ("%PDF-1.4\n".to_owned(), "xref\n0 8\n0000000000 65535 f \n".to_owned());
    for (number, object) in (1..).zip(objects) {
        table += &format!("{:010} 00000 n \n", file.len());
        file += &format!("{number} 0 obj\n{object}\nendobj\n");
    }
    format!("{file}{table}trailer\n<</Size 8/Root 1 0 R/Info 6 0 R>>\nstartxref\n{}\n%%EOF\n", file.len())
        .into()
}

fn library(request: &Request) -> Reply {
    const TEXT: &str = "BT /F 24 Tf 72 700 Td (Raft spiders) Tj /F 11 Tf 0 -40 Td (They hunt on the surface of ponds and streams.) Tj ET";
    let text = pdf(TEXT, false);
    match request.path.as_str() {
        "/" => Reply::html(
            "<meta name=author content='=Staff'><a href=text></a><a href=blank></a><a href=half></a><a href=cut></a><a href=gone></a>",
        ),
        "/text" => Reply::with("application/octet-stream", text),
        "/blank" => Reply::with("application/pdf", pdf("0 0 100 100 re f", false)),
        "/half" => Reply::with("application/pdf", pdf(TEXT, true)),
        "/cut" => Reply::with("application/pdf", text[..40].to_vec()),
        _ => Reply::not_found(),
    }
}

#[test]
fn a_pdf_gives_its_text_or_a_note() {
    let site = Site::start();
    site.host("a.test", library);
    for (format, start) in [("markdown", "# Raft spiders"), ("text", "Raft spiders")] {
        let done = crawl(&site, [site.url("a.test", "/")], |job| _ = job.set("--content", format));
        let record = |path| done.records.at(&site.url("a.test", path));
        let content = record("/text").text("content");
        assert!(
            content.starts_with(start) && content.ends_with("ponds and streams."),
            "{:#}",
            record("/text").0
        );
        for (path, note) in [("/blank", "no readable text"), ("/cut", "cannot read the PDF")] {
            assert!(
                record(path).0["content"].is_null() && record(path).0["notes"].to_string().contains(note),
                "{:#}",
                record(path).0
            );
        }
        assert_eq!(done.finished.summary()["errors"]["extraction"], 3);
        assert!(
            record("/half").text("content") == content
                && record("/half").0["notes"].to_string().contains("missing: 2"),
            "{:#}",
            record("/half").0
        );
        assert_eq!(record("/text").0["notes"], serde_json::json!([]));
        assert_eq!(record("/text").text("title"), "Spiders");
    }
}

#[test]
fn metadata_reaches_records_and_tables_and_a_refresh_adds_it() {
    let site = Site::start();
    site.host("a.test", |request: &Request| match request.header("if-none-match") {
        Some(_) => Reply::status(304),
        None => library(request).header("ETag", "\"1\""),
    });
    let mut done = crawl(&site, [site.url("a.test", "/")], |job| _ = job.set("--sink", "csv"));
    let csv = |name: &str| std::fs::read_to_string(done.job.out().join("csv").join(name)).unwrap();
    assert!(
        !csv("pages.csv").contains("metadata")
            && done.records.all.iter().all(|it| it.0.get("metadata").is_none())
    );

    done.job.flag("--metadata").flag("--refresh").complete(DEADLINE).says(&["--metadata is now on"]);
    let records = done.job.records();
    let of =
        |path| &records.all.iter().rfind(|it| it.url() == site.url("a.test", path)).unwrap().0["metadata"];
    assert_eq!(
        [&of("/")["author"], &of("/text")["author"], &of("/text")["published"]],
        ["=Staff", "Field Station", "2026-12-03T14:30:00+01:00"]
    );
    assert!(of("/gone").is_object());
    let table = std::fs::read_to_string(done.job.out().join("csv/pages.2.csv")).unwrap();
    assert!(
        ["metadata_author", "'=Staff", "Field Station"].iter().all(|text| table.contains(text)),
        "{table}"
    );
}
