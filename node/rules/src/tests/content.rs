use dolomedes_page::content::ContentFormat::{self, Html, Markdown, Text};

use super::*;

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
        "# A & B\n\nSee [th**is**](https://shop.example/catalogue/d)\n\n```\na\n  b\n```\n\n| k | v |\n| - | - |\n| 1 | 2 |"
    );
    assert_eq!(content(Markdown, false, "<pre><b>a</b> *<br>b</pre>c"), "```\na *\nb\n```\n\nc");
    let text = Some(Content { format: Text, main: true });
    assert_eq!(run(None, text, "text/plain", b"a  <b>").content.as_deref(), Some("a  <b>"));
    assert_eq!(run(None, text, "image/png", b"x").content, None);
}

#[test]
fn markdown_keeps_the_meaning_of_the_markup() {
    for (page, expected) in [
        (
            "<table><tr><th>Colour<td>Red<tr><th>Weight<td>5|6</table>",
            "|  |  |\n| - | - |\n| Colour | Red |\n| Weight | 5\\|6 |",
        ),
        (
            "<table><caption>C</caption><thead><tr><th rowspan=2>Plan<th colspan=2>Price<tr><th>EU<th>US</thead><tr><td><td><p>1<p>2<td>3</table>",
            "C\n\n| Plan | Price | Price |\n| - | - | - |\n| Plan | EU | US |\n|  | 1<br>2 | 3 |",
        ),
        ("$19<sup>99</sup> <del>25</del> H<sub>2</sub>O", "$19<sup>99</sup> ~~25~~ H<sub>2</sub>O"),
        ("<h2>Title<a class=headerlink href=#t>¶</a></h2>", "## Title"),
        (
            "<div class=highlight-python3><div class=highlight><pre>a = '```'</pre></div></div>",
            "````python3\na = '```'\n````",
        ),
        (
            "<ol start=3><li><p>a<ul><li>b<li>c</ul><li>d<pre>e\n\nf</pre></ol>",
            "3. a\n\n   - b\n   - c\n4. d\n\n   ```\n   e\n   \n   f\n   ```",
        ),
        (
            "<ol start=9><li>a</ol><ol><li><input type=checkbox checked> b</li><ul><li>c</ul></ol>",
            "9. a\n\n1) [x] b\n\n   - c",
        ),
        ("<blockquote><p>a<br>b<p>c</blockquote>", "> a  \n> b\n>\n> c"),
        (
            "<p>1. a_b _c_ *d* [e] &lt;f> &amp;amp;<p># g<p>- h",
            "1\\. a_b \\_c\\_ \\*d\\* \\[e\\] \\<f> \\&amp;\n\n\\# g\n\n\\- h",
        ),
        ("<b> a </b><b>b</b><b>c</b> <b>d.</b>e", "**a** **bc** d.e"),
        (
            "<code>a <b>b</b></code><code>c</code> <code><a href=/t>T</a> x</code>",
            "`a bc` [`T`](https://shop.example/t) `x`",
        ),
        (
            "<a href='/a(1)'><h3>T</h3><img alt=x src=data:, data-src=/i.png></a>",
            "### [T](https://shop.example/a\\(1\\))\n\n[![x](https://shop.example/i.png)](https://shop.example/a\\(1\\))",
        ),
    ] {
        assert_eq!(content(Markdown, false, page), expected, "{page}");
    }
    assert_eq!(content(Text, false, "<table><tr><td><td>b<td><td>d<tr><td>e</table>"), "\tb\t\td\ne");
}

#[test]
fn main_content_keeps_every_section_of_a_reference_page() {
    let prose =
        "<p>This parameter sets the number of legs that the spider keeps on the surface of the water.";
    let page = format!(
        "<div class=navheader><a href=p>Prev</a></div><div class=refentry><div class=synopsis><pre>CREATE SPIDER</pre></div>\
         <div class=refsect1><h2>Parameters</h2>{}</div><div class=refsect1><h2>Examples</h2>{prose}<pre><span class=comment>-- one</span></pre></div></div>",
        prose.repeat(40)
    );
    let main = content(Text, true, &page);
    assert!(main.starts_with("CREATE SPIDER") && main.ends_with("-- one"), "{main}");
}

#[test]
fn main_content_keeps_a_question_a_warning_and_an_index() {
    let prose =
        "<p>Raft spiders hunt on the surface of ponds, where they sense ripples with their legs.".repeat(5);
    for (page, kept) in [
        (
            format!(
                "<h1>Topic</h1><div class=post>Do they swim?</div><div class=comments><div class=comment>{prose}</div></div>"
            ),
            "Do they swim?\nRaft",
        ),
        (
            format!("<article>{prose}<aside class='admonition warning'>They bite</aside>{prose}</article>"),
            "They bite",
        ),
        (
            format!(
                "<main><h1>Pumps</h1><ul>{}</ul><div>{prose}</div></main>",
                "<li><a href=/p><h3>Garden pump</h3> $40.00</a>".repeat(30)
            ),
            "Garden pump",
        ),
        (format!("<ul><li><a href=a>Index</a></ul><div class=footer>{prose}</div>"), "Index"),
    ] {
        let main = content(Text, true, &page);
        assert!(main.contains(kept), "{main}");
    }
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

#[test]
fn main_content_of_a_reference_page_is_whole() {
    let prose =
        "<p>Raft spiders hunt on the surface of ponds, where they sense ripples with their legs.".repeat(9);
    for (page, kept) in [
        (
            format!("<main><h1>Pond</h1><span><code>fn hunt()</code></span><div>{prose}</div></main>"),
            "fn hunt()",
        ),
        (format!("<section><h1>Pond</h1><ul><li>Fens</ul><section>{prose}</section></section>"), "Fens"),
        (format!("<div role=main><h1>Pond</h1><a href=a>Fens</a></div><div>Menu{prose}</div>"), "Fens"),
        ("<nav>Menu</nav><div class=nav-wrap><main><h1>Pond</h1></main></div>".to_owned(), "Pond"),
    ] {
        let main = content(Text, true, &page);
        assert!(main.contains(kept) && !main.contains("Menu"), "{main}");
    }
}

fn prose(topic: &str) -> String {
    let sentence = |n| {
        format!(
            "<p>The {topic} moves water to tank {n}, and stops when the float reaches the mark there.</p>"
        )
    };
    (0..5).map(sentence).collect()
}

const MENU: &str = "<nav><a href=/a>Start</a> <a href=/b>Imprint</a></nav>";

#[test]
fn figures_keep_their_meaning() {
    for (format, page, expected) in [
        (Text, "10<sup>3</sup> 101<sub>2</sub>", "10³ 101₂"),
        (Markdown, "<math><mfrac><mn>1</mn><mn>2</mn></mfrac></math>", "$\\frac{1}{2}$"),
        (
            Markdown,
            "<span class=katex><span class=katex-mathml><math><semantics><mn>10</mn><annotation encoding=application/x-tex>10^3\
             </annotation></semantics></math></span><span class=katex-html aria-hidden=true>103</span></span>",
            "$10^3$",
        ),
        (Text, "<pre><span class=linenos>3</span>40 + 2\n<span class=linenos>4</span>7</pre>", "40 + 2\n7"),
        (
            Markdown,
            "<pre><table><tr><td class=line-number>1<td class=line>if a:<tr><td class=line-number>2<td class=line>\
             <tr><td class=line-number>3<td class=line>    <span>42</span></table></pre>",
            "```\nif a:\n    42\n```",
        ),
        (
            Markdown,
            "<pre><div><div class=gutter>8</div><div>let a;</div></div><div><div class=gutter>9</div><div>a</div></div></pre>",
            "```\nlet a;\na\n```",
        ),
    ] {
        assert_eq!(content(format, false, page), expected);
    }
}

#[test]
fn text_that_a_reader_can_reach_is_content() {
    let tabs = "<div><div role=tablist><button role=tab>Debian</button><button role=tab>Fedora</button></div>\
                <div role=tabpanel>apt</div><div role=tabpanel hidden>dnf</div></div>";
    assert_eq!(content(Text, false, tabs), "Debian\napt\nFedora\ndnf");
    let streamed = "<main><!--$?--><template id=B:0></template>Loading<!--/$--></main><p>End<div hidden id=S:0><p>Pumps</div>";
    assert_eq!(content(Text, false, streamed), "Pumps\nEnd");
}

#[test]
fn main_content_depends_on_the_kind_of_page() {
    let answers: String = (0..5)
        .map(|n| format!("<li class=Comment><div class=Message>{}</div>", prose(&format!("valve{n}"))))
        .collect();
    let thread = format!(
        "<h1>Why?</h1><div class=Discussion><div class=Message>{}</div></div><ul class=Comments>{answers}</ul>",
        prose("pump")
    );
    let card = |n| {
        format!(
            "<li class=card><a href=/p{n}><img src=p.png><h3>Garden pump of the size {n}</h3></a><span class=sr-only>Regular price</span> $1{n}.50"
        )
    };
    let category = format!("<h1>Pumps</h1><ul>{}</ul>", (0..12).map(card).collect::<String>());
    let styled =
        format!("<h1>Guide</h1>{}", prose("pump").replace("<p>", "<p class='print:break-inside-avoid'>"));
    let titled = format!("<article><header><h1>Priming</h1></header>{}</article>", prose("pump"));
    for (main, parts) in [
        (thread, ["# Why?", "valve0", "valve4"]),
        (category, ["# Pumps", "size 0", "$111.50"]),
        (styled, ["# Guide", "tank 0", "tank 4"]),
        (titled, ["# Priming", "tank 0", "tank 4"]),
    ] {
        let found = content(Markdown, true, &format!("{MENU}<main>{main}</main>"));
        assert!(parts.iter().all(|part| found.contains(part)), "{found}");
        assert!(!found.contains("Imprint") && !found.contains("Regular price"), "{found}");
    }
}

#[test]
fn a_class_name_loses_against_structure() {
    let text = prose("pump");
    for (part, kept) in [
        ("<h2 class='anchor anchorWithStickyNavbar_x1'>Install</h2>", "## Install"),
        ("<div class=share-anchor><h3>Deploy</h3></div>", "### Deploy"),
        (
            "<div><span>Servings</span> <span class=has-value-tooltip-x><i class=tooltip>12</i></span> slices</div>",
            "Servings *12* slices",
        ),
        (
            "<p>It opens on <span class=date>3 May</span>, says <a class=author>the council</a>.",
            "on 3 May, says the council.",
        ),
        ("<ul><li><label><input type=checkbox> 400 g rye</label></ul>", "400 g rye"),
    ] {
        let found =
            content(Markdown, true, &format!("{MENU}<article><h1>Guide</h1>{text}{part}{text}</article>"));
        assert!(found.contains(kept), "{found}");
    }
}

#[test]
fn main_content_keeps_what_the_page_is_about() {
    let text = prose("pump").repeat(3);
    let declared = |value: Value| format!("<script type=application/ld+json>{value}</script>");
    let recipe = declared(
        json!({"@type": "Recipe", "name": "Loaf", "recipeIngredient": ["400 g rye", "2 tsp caraway"]}),
    );
    let product = declared(json!({"@type": "Product", "name": "Loaf", "offers": {"price": 36.5}}));
    let lead = "The town will replace all forty of its pumps by the spring, and nobody has said who is to pay for them.";
    for (page, kept) in [
        (
            format!(
                "{recipe}<h1>Loaf</h1><aside><h2>You need</h2><ul><li>400 g rye<li><b>2</b> tsp caraway</ul></aside><div>{text}</div>"
            ),
            "You need\n400 g rye\n2 tsp caraway\nThe pump",
        ),
        (
            format!(
                "{recipe}<article><h1>Loaf</h1>{text}<form><p>Print</p><p><label>400 g rye</label><p><label>2 tsp caraway</label></form></article>"
            ),
            "400 g rye\n2 tsp caraway",
        ),
        (
            format!(
                "{product}<main><h1>Loaf</h1><div class=sidebar><p>£36.50</p></div><section>{text}</section></main>"
            ),
            "£36.50",
        ),
        (
            format!(
                "<title>Shop</title><main>{}<section><h2>About</h2>{text}</section>\
                 <article><h1>Good</h1><p>It works.</article><article><h1>Loud</h1><p>It hums.</article></main>",
                "<div><header><h1>Hand pump</h1><p class=price>€12.00</header></div>".repeat(2)
            ),
            "Hand pump\n€12.00",
        ),
        (format!("<article><header><h1>Loaf</h1><p>{lead}</p></header><div>{text}</div></article>"), lead),
    ] {
        let found = content(Text, true, &format!("{MENU}{page}"));
        assert!(found.contains(kept) && found.contains("tank 4") && !found.contains("Imprint"), "{found}");
    }
}

#[test]
fn main_content_lacks_what_no_reader_takes_for_it() {
    let text = prose("pump");
    let links = "<li><a href=/c>Fittings of every size and shape</a>".repeat(60);
    for (page, unwanted) in [
        (
            format!(
                "<div class=cookie-notice>{}</div><div><h1>Hours</h1><p>Open at tank 4.</div>",
                prose("cookie")
            ),
            "cookie",
        ),
        (
            format!(
                "<div id=nav><ul>{links}</ul>{}</div><div><h1>Hours</h1><p>Open at tank 4.</div>",
                prose("menu")
            ),
            "Fittings",
        ),
        (
            format!("<article><h1>Pumps</h1>{text}<div class=sr-only>Story continues</div>{text}</article>"),
            "Story",
        ),
        (format!("<article><h1><span>Council</span>New pumps</h1>{text}</article>"), "CouncilNew"),
        (format!("<title>GitHub pumps</title><article><h1><b>Git</b>Hub pumps</h1>{text}</article>"), " Hub"),
    ] {
        let found = content(Markdown, true, &page);
        assert!(found.contains("tank 4") && !found.contains(unwanted), "{found}");
    }
}

#[test]
fn a_short_list_of_posts_keeps_their_titles() {
    for (count, heading, wrapper) in [(2, "h2", ""), (3, "h2", ""), (3, "h1", "<li>"), (5, "h1", "<li>")] {
        let mut posts = String::new();
        for number in 0..count {
            let text =
                if number == 0 { "<p>One line.</p>".to_owned() } else { prose(&format!("topic {number}")) };
            posts += &format!(
                "{wrapper}<article><header><{heading}><a href=/p{number}>Title {number}</a></{heading}></header>{text}</article>"
            );
        }
        let page = format!("<header><h1><a href=/>Notes</a></h1></header><main><ol>{posts}</ol></main>");
        let text = content(ContentFormat::Text, true, &page);
        assert!(
            text.contains("One line") && (0..count).all(|it| text.contains(&format!("Title {it}"))),
            "{text}"
        );
    }
}
