use std::io::{Cursor, Write as _};

use proptest::prelude::*;

use super::*;

fn open(bytes: impl Into<Vec<u8>>) -> anyhow::Result<SeedReader> {
    SeedReader::new("seeds.txt", Box::new(Cursor::new(bytes.into())))
}

fn read(bytes: impl Into<Vec<u8>>) -> Vec<String> {
    let show = |entry: anyhow::Result<SeedLine>| match entry.unwrap() {
        SeedLine::Url(url) => url.to_string(),
        SeedLine::Bad(bad) => bad.to_string(),
    };
    open(bytes).unwrap().map(show).collect()
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

const BOTH: [&str; 2] = ["https://a.test/", "https://b.test/x"];

#[test]
fn encodings_and_line_ends_do_not_matter() {
    for end in ["\n", "\r\n", "\r"] {
        for bom in ["", "\u{feff}"] {
            let text = format!("{bom}# list{end}bücher.test{end}{end}nonsense");
            let little: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
            let big = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
            for (is_utf16, bytes) in [(false, text.into_bytes()), (true, little), (true, big)] {
                if is_utf16 && bom.is_empty() {
                    let error = format!("{:#}", open(bytes).err().unwrap());
                    assert!(error.contains("save it as UTF-8"), "{error}");
                    continue;
                }
                for bytes in [[gzip(&bytes[..9]), gzip(&bytes[9..])].concat(), bytes] {
                    let bad = "seeds.txt line 4: `nonsense` is not a URL or a domain name";
                    assert_eq!(read(bytes), ["https://xn--bcher-kva.test/", bad]);
                }
            }
        }
    }
}

#[test]
fn lists_and_tables_give_the_same_seeds() {
    for text in [
        " a.test  # one, two\n\u{feff}<https://b.test/x>\u{a0}\n",
        "URL\n\"a.test\"\n//b.test/x",
        "1,a.test\n2,b.test/x",
        "rank,domain\n1,a.test\nrank,domain\n2,b.test/x\n,\n",
        "sep=;\nName;Page URL;Score\nA, Inc.;a.test;1,5\nB;b.test/x;2",
        "a.test\t1\nb.test/x\t2",
        "https://a.test/,1\nhttps://b.test/x,2",
        "https://a.test/,\nhttps://b.test/x,",
        "\"https://a.test/\",\"A\"\n\"https://b.test/x\",\"B\"",
        "Node.js,https://a.test/\nVue.js,https://b.test/x",
        "image_url,url\nhttps://c.test/,a.test\nhttps://c.test/,b.test/x",
        "name,address,web\nA,1 High St,a.test\nB,2 Low St,b.test/x",
        "note,url\n\"one\n\n# \"\"two\"\",\nthree\",a.test\n5\" disk,b.test/x",
        "url,note\na.test,\"see\nhttps://c.test/\n\"\nb.test/x,",
    ] {
        assert_eq!(read(text), BOTH, "{text}");
    }
    assert_eq!(read(&b"name,url\nCaf\xe9,a.test\nB,b.test/x"[..]), BOTH);
}

#[test]
fn delimiters_inside_urls_are_kept() {
    let urls = ["https://a.test/@1.5,2.5,3z", "https://b.test/x;v=1?to=a,b.test,http://c.test/"];
    let [a, b] = urls;
    for text in [
        format!("{a}\n{b}"),
        format!("url\n{a}\n{b}"),
        format!("1,\"{a}\"\n2,\"{b}\""),
        format!("id,url\n1,{a}\n2,{b}"),
        format!("{a}\tA\n{b}\tB"),
    ] {
        assert_eq!(read(text.as_str()), urls, "{text}");
    }
}

#[test]
fn a_bad_line_is_reported_and_reading_continues() {
    let long = |bytes: usize| format!("http://u:secret@c.test/{}", "x".repeat(bytes));
    for (line, reason) in [
        ("ftp://u:secret@c.test/", "scheme"),
        ("http://u:secret/x@c.test/", "not a URL"),
        ("12345", "not a URL"),
        ("/index.html", "not a URL"),
        ("mailto:me@c.test", "not a URL"),
        ("http://c.test/ http://u:secret@d.test/", "one URL on each line"),
        ("http://c.test../", "more than one dot"),
        ("http://c.test/\u{fffd}", "UTF-8"),
        (&long(5_000), "limit"),
        (&long(20_000), "limit"),
        (&long(200_000), "longer than 64 KiB"),
    ] {
        let mut found = read(format!("a.test\n{line}\nb.test/x"));
        let bad = found.remove(1);
        assert!(bad.starts_with("seeds.txt line 2: ") && bad.contains(reason), "{bad}");
        assert!(!bad.contains("secret") && bad.len() < 300, "{bad}");
        assert_eq!(found, BOTH);
    }
    for (row, reason) in [(",C", "empty"), ("c.test,\"C", "closing quote"), ("c.test/1,2,C", "3 columns")] {
        let mut found = read(format!("url,name\na.test,A\n{row}\nb.test/x,\"B\""));
        let bad = found.remove(1);
        assert!(bad.starts_with("seeds.txt line 3: ") && bad.contains(reason), "{bad}");
        assert_eq!(found, BOTH);
    }
}

#[test]
fn scope_seeds_are_bounded_and_only_they_keep_credentials() {
    for (padding, expected) in [(0, 5_000), (1_000, 258)] {
        let middle = format!("http://a.test/abc{}\n", "x".repeat(padding)).repeat(expected + 10);
        let mut reader = open(format!("http://u:p@a.test/\n{middle}http://u:secret@b.test/")).unwrap();
        let scope = reader.scope_seeds().unwrap();
        assert_eq!((scope.len(), scope[0].as_str()), (expected, "http://u:p@a.test/"));
        let all: Vec<SeedLine> = reader.map(Result::unwrap).collect();
        assert_eq!(all.len(), expected + 12);
        std::assert_matches!(all.last(), Some(SeedLine::Bad(bad)) if bad.to_string().contains("password"));
    }
}

#[test]
fn unusable_input_is_fatal() {
    let packed = gzip("a.test\n".repeat(3_000).as_bytes());
    for (bytes, reason) in [
        (&b""[..], "no URL in seeds.txt"),
        (b"# only\nwords here\n", "line 2"),
        (b"PK\x03\x04rest", "ZIP"),
        (&packed[..packed.len() - 6], "cannot read seeds.txt"),
        ("x\n".repeat(30_000).as_bytes(), "first 20000 lines"),
    ] {
        let error = open(bytes).and_then(|mut reader| reader.scope_seeds()).unwrap_err();
        assert!(format!("{error:#}").contains(reason), "{error:#}");
    }
    assert!(SeedReader::new("endless", Box::new(std::io::repeat(0))).is_err());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]
    #[test]
    fn every_url_that_is_read_can_be_queued(text in "(url|a\\.test|http://|[,;\t\"\n\r #/@é1]){0,40}") {
        for entry in open(text).unwrap() {
            if let SeedLine::Url(url) = entry.unwrap() {
                prop_assert!(message(url, &CanonicalRules::default(), 1, false).is_ok());
            }
        }
    }
}
