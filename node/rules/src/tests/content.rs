use super::*;
use crate::ContentFormat::{self, Html, Markdown, Text};

fn content(format: ContentFormat, main: bool, page: &str) -> String {
    run(None, Some(Content { format, main }), HTML, page.as_bytes()).content.unwrap()
}

#[test]
fn renders_each_format() {
    let page = "<title>T</title><script>x</script><h1>A &amp; B</h1><p>See  <a href=d>th<b>is</b></a><p hidden>no</p>\
                <pre><code>a\n  b</code></pre><table><tr><th>k<th>v<tr><td>1<td>2</table>";
    assert_eq!(content(Html, false, page), page);
    assert_eq!(content(Text, false, page), "A & B\nSee this\na\n  b\nk\tv\n1\t2");
    assert_eq!(
        content(Markdown, false, page),
        "# A \\& B\n\nSee [th**is**](https://shop.example/catalogue/d)\n\n```\na\n  b\n```\n\n| k | v |\n| - | - |\n| 1 | 2 |"
    );
    assert_eq!(content(Markdown, false, "<pre><b>a</b> *<br>b</pre>c"), "```\na *\nb\n```\n\nc");
    let text = Some(Content { format: Text, main: true });
    assert_eq!(run(None, text, "text/plain", b"a  <b>").content.as_deref(), Some("a  <b>"));
    assert_eq!(run(None, text, "image/png", b"x").content, None);
}

#[test]
fn main_content_drops_navigation() {
    let article =
        "<p>Raft spiders hunt on the surface of ponds, where they sense ripples with their legs.".repeat(9);
    let long =
        format!("<div class=sidebar><a href=/>Menu</a></div><div>{article}</div><footer>Menu</footer>");
    for page in [&long, "<nav>Menu</nav><p>Raft spiders"] {
        for format in [Html, Text, Markdown] {
            let main = content(format, true, page);
            assert!(main.contains("Raft spiders") && !main.contains("Menu"), "{main}");
        }
    }
}

#[test]
fn awkward_markup_keeps_its_text_and_stays_small() {
    let mut pages =
        ["<div>", "<blockquote>", "<ul><li>", "<table><tr><th>a<tr><td>"].map(|tag| tag.repeat(100)).to_vec();
    pages.push(format!("<table><tr><th>{}{}", "w".repeat(50_000), "<tr><td>a".repeat(1000)));
    pages.push(format!("<ol start={0}><li>a<li>b</ol><table><tr rowspan={0}><td colspan={0}><td>", u64::MAX));
    for page in pages {
        for main in [false, true] {
            let markdown = content(Markdown, main, &format!("{page}end"));
            assert!(markdown.contains("end") && markdown.len() < 100_000, "{}", &page[..30]);
        }
    }
}
