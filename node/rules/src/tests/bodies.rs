//! No body or grid can exhaust the memory of the process that reads it, or keep it busy without end.

use std::{
    io::{Cursor, Write as _},
    process::Command,
};

use dolomedes_page::content::ContentFormat;

use super::*;
use crate::{Answer, Request, Results, Visit, bound::Bound, extract_visit};

const ROWS: &str = "read: csv, each: {json: '$[*]'}, fields: {a: {json: $.a}}";

/// Runs the calling test again in a process with 768 MiB of memory and 30 CPU-seconds, so that an abort fails only that test.
fn confined(test: impl FnOnce()) {
    const MARK: &str = "DOLOMEDES_TEST_IS_CONFINED";
    if std::env::var_os(MARK).is_some() {
        return test();
    }
    let output = Command::new("sh")
        .args(["-c", r#"ulimit -c 0; ulimit -d 786432; ulimit -t 30; exec "$0" --exact "$1""#])
        .arg(std::env::current_exe().unwrap())
        .arg(std::thread::current().name().unwrap())
        .env(MARK, "1")
        .output()
        .unwrap();
    let printed = [output.stdout, output.stderr].concat();
    let printed = String::from_utf8_lossy(&printed);
    assert!(printed.contains(" 1 passed"), "{}: {printed:.1000}", output.status);
}

#[track_caller]
fn assert_note(extraction: &Extraction, says: &str) {
    assert!(extraction.notes.iter().any(|note| note.contains(says)), "{says}: {:?}", extraction.notes);
}

fn zipped(file: &str) -> Vec<u8> {
    let mut archive = zip::ZipWriter::new(Cursor::new(Vec::new()));
    let options = zip::write::SimpleFileOptions::default().compression_method(zip::CompressionMethod::Stored);
    archive.start_file("00.csv", options).unwrap();
    archive.write_all(file.as_bytes()).unwrap();
    archive.finish().unwrap().into_inner()
}

/// Unlike [`rule`], this allows for a body that is refused before the rule runs.
fn read(keys: &str, content_type: &str, body: impl AsRef<[u8]>) -> Extraction {
    let rules = RuleSet::parse(&format!("rules: [{{name: r, {keys}}}]")).unwrap();
    visited(Some(&rules), content_type, body).extraction
}

fn unzipped(archive: &[u8]) -> Extraction {
    read(&format!("unzip: csv, {ROWS}"), "application/zip", archive)
}

fn markdown(page: &str) -> Extraction {
    run(None, Some(Content { format: ContentFormat::Markdown, main: false }), HTML, page.as_bytes())
}

/// The function of the rule `r` gives an empty answer. Without rules, the metadata is read.
fn visited(rules: Option<&RuleSet>, content_type: &str, body: impl AsRef<[u8]>) -> Results {
    let url = "https://shop.example/".parse().unwrap();
    let content_type = ContentType::parse(content_type);
    let page = Page { url: &url, content_type: content_type.as_ref(), body: body.as_ref() };
    let answers = &[Answer { rule: "r".into(), ..Answer::default() }];
    let visit = Visit { headers: None, request: &Request::default(), today: None, failure: None, answers };
    extract_visit(&page, visit, rules, None, rules.is_none())
}

/// The number of requests of `copies` grids with these variables, beside the file `t.csv`.
fn grid(variables: &[&str], copies: usize, table: &str) -> Result<usize, String> {
    let uses: String = (0..variables.len()).map(|n| format!("{{{{v{n} is none}}}}")).collect();
    let values: String = variables.iter().enumerate().map(|(n, it)| format!("v{n}: {it}, ")).collect();
    let start = format!("{{url: 'http://a.example/{uses}', for: {{{values}}}}}, ").repeat(copies);
    let bound = Bound { files: [("t.csv".into(), table.into())].into(), ..Bound::default() };
    let text = bound.join(&format!("start: [{start}]\nrules: [{{name: r, follow: {{css: a}}}}]"));
    RuleSet::parse(&text).map(|rules| rules.start().count()).map_err(|error| error.to_string())
}

#[test]
fn a_wide_csv_row_is_refused() {
    confined(|| {
        for table in [
            format!("a,b\n{}", "1,".repeat(20_000_000)),
            format!("a{}\n1", "\t".repeat(60_000_000)),
            format!("a;b\n5\" disk;{}", "\"\n\";".repeat(10_000_000)),
        ] {
            assert_note(&unzipped(&zipped(&table)), "over 262,144 cells");
        }
    });
}

#[test]
fn only_the_separators_of_one_row_count_as_its_cells() {
    let commas = ",".repeat(200_000);
    for table in [format!("a,b\n1,\"\"\"{commas}{commas}\"\n2,\n"), format!("a,b\r1{commas}\r2{commas}")] {
        let extraction = rule(ROWS, "text/csv", table);
        assert_eq!((extraction.items.len(), extraction.notes), (2, Vec::new()));
    }
}

#[test]
fn text_that_grows_as_json_is_refused() {
    confined(|| {
        let controls = "\u{1}".repeat(60_000_000);
        assert_note(&unzipped(&zipped(&format!("a\n{controls}"))), "64 MiB");
        assert_note(&read(ROWS, "text/csv", "a".repeat(1 << 20) + &"\n1".repeat(9_999)), "64 MiB");
        for script in [format!("f(['{controls}'])"), format!("f([{}])", ",".repeat(60_000_000))] {
            assert_note(&read("read: script, fields: {a: {json: $.a}}", "text/plain", script), "128 MiB");
        }
    });
}

#[test]
fn an_archive_whose_files_share_their_data_is_refused() {
    let table: String = (0..2_000).map(|n| format!("{n}\n")).collect();
    let one = zipped(&table);
    let start = one.windows(4).rposition(|it| it == b"PK\x01\x02").unwrap();
    let (entry, end) = one[start..].split_at(one.len() - start - 22);
    for count in [3_u8, 99] {
        let mut archive = one[..start].to_vec();
        for n in 0..count {
            archive.extend([&entry[..46], format!("{n:02}").as_bytes(), &entry[48..]].concat());
        }
        let size = (archive.len() - start) as u32;
        archive.extend([&end[..8], &[count, 0, count, 0], &size.to_le_bytes(), &end[16..]].concat());
        assert_note(&unzipped(&archive), "ZIP archive");
    }
}

#[test]
fn a_grid_with_an_empty_list_has_no_requests() {
    confined(|| {
        for values in ["{to: 99999}", "{from: 1800-01-01, to: 2050-01-01}", "{each: 'range(9999)'}"] {
            let mut variables = vec![values; 1_000];
            variables.push("{each: '[]'}");
            assert_eq!(grid(&variables, 1, ""), Ok(0));
        }
    });
}

#[test]
fn a_grid_of_large_values_is_refused() {
    confined(|| {
        let rows = "\n1".repeat(30_000);
        for (result, says) in [
            (grid(&["{csv: t.csv}"], 1, &("a".repeat(100_000) + &rows)), "128 MiB"),
            (grid(&["{csv: t.csv}"; 500], 1, &format!("a{rows}")), "128 MiB"),
            (grid(&["{each: \"'x' * 5000000\"}"; 500], 1, ""), "128 MiB"),
            (grid(&["{each: '[]'}", "{to: 99999}"], 2_000, ""), "work limit"),
        ] {
            assert!(result.as_ref().is_err_and(|error| error.contains(says)), "{says}: {result:?}");
        }
        assert_eq!(grid(&["{csv: t.csv}", "[1, 2]"], 1, &format!("a{rows}")), Ok(60_000));
    });
}

#[test]
fn a_form_that_repeats_its_text_is_refused() {
    confined(|| {
        let long = "x".repeat(3 << 20);
        for controls in [
            format!("<select multiple name={long}>{}", "<option selected>".repeat(9_999)),
            format!("<svg>{}{long}", "<textarea name=a>".repeat(400)),
            format!("<svg><select multiple name=a>{}{long}", "<option selected>".repeat(400)),
        ] {
            let page = format!("<form method=post>{controls}");
            assert_note(&rule("follow: {submit: {css: form}}", HTML, page), "4 MiB");
        }
    });
}

#[test]
fn json_without_entries_is_searched_for_a_list_without_building_it() {
    confined(|| {
        let rules = RuleSet::parse("rules: [{name: r, call: f}]").unwrap();
        let list = format!("[{}0]", r#"{"a":0},"#.repeat(2_000_000));
        for (name, has_list) in [("found", true), ("errors", false)] {
            let results = visited(Some(&rules), JSON, format!(r#"{{"a": {{"{name}": {list}}}, "b": 1}}"#));
            assert_eq!(results.listings[0].is_empty_list(), has_list);
        }
    });
}

#[test]
fn a_link_that_markdown_repeats_ends_at_the_output_limit() {
    confined(|| {
        let link = format!("<a href=/{}>", "x".repeat(1 << 20));
        let lines = "x\n".repeat(9_999);
        for inner in [
            format!("<table><tr>{}", "<td>x".repeat(9_999)),
            format!("<h2><pre>{lines}"),
            format!("<table><tr><td>x<td><pre>{lines}"),
        ] {
            assert_note(&markdown(&format!("{link}{inner}")), "16 MiB");
        }
    });
}

#[test]
fn spans_in_tables_are_charged_and_reported() {
    confined(|| {
        let repeated = format!("<table><tr><td colspan=999>{}<td>y", "x".repeat(9_999));
        assert_note(&markdown(&repeated), "4 MiB");
        // Each row's second cell covers those of the rows above it.
        let overlapping: String =
            (1..700).rev().map(|n| format!("<tr><td colspan={n}><td colspan=700 rowspan=0>")).collect();
        let too_wide = format!("<table>{overlapping}<td colspan=999></table>");
        assert_note(&markdown(&too_wide.repeat(99)), "paragraphs");
    });
}

#[test]
fn labels_of_nested_tabs_do_not_multiply() {
    confined(|| {
        for set in [
            "<div><p role=tabpanel></p><div role=tablist><label>",
            "<div><p class=tabbed-block></p><div class=tabbed-labels><div role=tab>",
        ] {
            let extraction = markdown(&(set.repeat(150) + &"x".repeat(8 << 20)));
            assert_eq!(extraction.content.unwrap().matches('x').count(), 8 << 20);
        }
    });
}

#[test]
fn streamed_parts_that_cannot_be_placed_are_reported() {
    confined(|| {
        let deep = "<div>".repeat(300);
        let closed = "</div>".repeat(300);
        let nested = format!("{deep}<template id=P:1></template>{closed}<div hidden id=S:1>{deep}text");
        assert_note(&markdown(&nested), "500 levels");
    });
}

#[test]
fn long_formulas_and_code_blocks_are_read() {
    confined(|| {
        let numbered: String = (1..100_000).map(|n| format!("<b>{n}</b>\n")).collect();
        for page in [
            format!("<math>{}</math>", "<mi>a</mi>".repeat(400_000)),
            format!("<math>{}{}</math>", "<msqrt>".repeat(400), "\\".repeat(3 << 20)),
            format!("<pre><span class=gutter>{numbered}</span></pre>"),
        ] {
            assert!(markdown(&format!("{page}<p>end")).content.unwrap().ends_with("end"));
        }
    });
}

#[test]
fn a_long_attribute_is_no_byline() {
    for names in ["Al Bo, ", "Al Bo & "] {
        let page = format!("<p itemprop=author content='{}'>Ann Lee</p>", names.repeat(9_999));
        assert!(visited(None, HTML, page).metadata.unwrap().author.is_some_and(|it| it == "Ann Lee"));
    }
}

#[test]
fn values_of_a_script_that_are_not_searched_are_reported() {
    let script = |count| format!("<script>{}f({{a: 1}});</script>", "f([1]);".repeat(count));
    assert_eq!(field("css: script, json: $.a", HTML, script(9_999)), Ok(json!(1)));
    assert!(field("css: script, json: $.a", HTML, script(10_000)).unwrap_err().contains("10,000"));
}

#[test]
fn json_ld_beyond_the_memory_limit_is_reported() {
    let block = |json: &str| format!("<script type=application/ld+json>[{json}]</script>");
    let page = block(&"{},".repeat(200_000)) + &block("1");
    assert_note(&visited(None, HTML, page).extraction, "128 MiB");
}
