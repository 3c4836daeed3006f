//! No rule file can exhaust the stack or the memory of the process that reads it.

use serde_json::{Value, json};

use super::{JSON, RuleSet, run};

fn file(fields: Value) -> String {
    json!({"rules": [{"name": "r", "fields": fields}]}).to_string()
}

/// The value or the error of a template, on a page that gives it `tags`.
fn evaluated(template: &str) -> Result<Value, String> {
    let rules = file(json!({"a": {"json": "$.tags"}, "b": {"template": template.replace("tags", "a")}}));
    let extraction = run(Some(&rules), None, JSON, br#"{"tags": ["x", "y"]}"#);
    let item = &extraction.items[0];
    match item.errors.first() {
        Some(error) => Err(error.message.clone()),
        None => Ok(json!(item.data)["b"].clone()),
    }
}

/// The error of a file, for a caller with a small stack.
fn refusal(text: String) -> String {
    let thread = std::thread::Builder::new().stack_size(256 << 10);
    let parsed = thread.spawn(move || RuleSet::parse(&text).map(drop)).unwrap().join().unwrap();
    parsed.unwrap_err().to_string()
}

/// Templates whose syntax tree has about `n` levels.
fn deep_templates(n: usize) -> [String; 8] {
    [
        format!("{{{{ {}1 }}}}", "1+".repeat(n)),
        format!("{{{{ {}1 }}}}", "- ".repeat(n)),
        format!("{{{{ {}url }}}}", "not ".repeat(n)),
        format!("{{{{ url{} }}}}", "|trim".repeat(n)),
        format!("{{{{ url{} }}}}", ".a".repeat(n)),
        format!("{{{{ {}1 }}}}", "1 if 0 else ".repeat(n / 2)),
        format!("{{% if url %}}{}{{% endif %}}", "{% elif 0 %}".repeat(n)),
        format!("{{% set {}x{} = 1 %}}", "(".repeat(n), ")".repeat(n)),
    ]
}

#[test]
fn a_template_is_compiled_or_refused_whatever_its_depth() {
    for template in deep_templates(1_900) {
        RuleSet::parse(&file(json!({"f": {"template": template}}))).unwrap();
    }
    let sums_in_brackets =
        format!("{{{{ {}1{} }}}}", "(".repeat(50), format!("{})", "+1".repeat(1_000)).repeat(50));
    for template in deep_templates(10_000).into_iter().chain([sums_in_brackets]) {
        let error = refusal(file(json!({"f": {"template": template}})));
        assert!(error.contains("over 4,000"), "{template:.40}: {error}");
    }
    let error = refusal(file(json!({"f": {"css": "a", "then": "1+".repeat(10_000) + "1"}})));
    assert!(error.contains("over 4,000"), "{error}");
}

#[test]
fn a_long_lookup_table_is_not_deep() {
    let entries: String = (0..5_000).map(|n| format!("'k{n}': -{n} + 1, ")).collect();
    assert_eq!(evaluated(&format!("{{{{ {{{entries}}}['k42'] }}}}")), Ok(json!(-41)));
}

#[test]
fn a_value_that_is_small_only_until_it_is_used_is_an_error() {
    let repeated = |step: &str| {
        format!(
            "{{% set ns = namespace(v=tags) %}}{{% for _ in range(30000) %}}{{% set ns.v = {step} %}}{{% endfor %}}{{{{ ns.v ~ '' }}}}"
        )
    };
    let long = "{% set s = 'x' * 5000000 %}";
    for (template, says) in [
        ("{{ [url] | tojson(indent=10**10) }}".to_owned(), "too large"),
        ("{{ [url] | tojson(10**10) }}".to_owned(), "too large"),
        ("{{ [tags] | map('tojson', 10**10) | list }}".to_owned(), "too large"),
        ("{{ [[tags]] | map('map', 'tojson', 10**10) | list }}".to_owned(), "too large"),
        ("{{ tags | map(*(['map'] * 100000)) }}".to_owned(), "too many arguments"),
        ("{{ ([url] * 99999999) ~ '' }}".to_owned(), "too large"),
        (format!("{long}{{{{ ([s] * 9999) | join }}}}"), "too large"),
        (format!("{long}{{{{ s | split('') }}}}"), "too large"),
        (format!("{long}{{{{ ('%(s)s' * 9999) | format(s=s) }}}}"), "too large"),
        (format!("{long}{{{{ [{{'s': s}}] | sort(attribute='s,' * 99) }}}}"), "too large"),
        (format!("{long}{{{{ tags | batch(9999, s) | string }}}}"), "too large"),
        (format!("{long}{{{{ dict(b=s, c=s, d=s, e=s) | string }}}}"), "too large"),
        (repeated("[ns.v, ns.v]"), "too large"),
        (repeated("ns.v + ns.v"), "too large"),
        (repeated("[ns.v]"), "nested too deeply"),
        (repeated("ns.v | zip"), "nested too deeply"),
        (repeated("ns.v | chain([]) | chain([])"), "limit of work"),
        (
            "{% macro m(l) %}{{ m(l[1:]) }}{% endmacro %}{{ m(tags * 400000) }}".to_owned(),
            "2 million elements",
        ),
        (repeated("ns.v[0:] * 1"), "limit of work"),
        (repeated("ns"), "namespace"),
        (repeated("ns | items"), "nested too deeply"),
        ("{% for _ in tags %}{{ loop.changed(loop) }}{% endfor %}".to_owned(), "loop"),
        ("{% for _ in tags %}{{ loop.cycle() }}{% endfor %}".to_owned(), "at least one"),
        ("{% for _ in tags %}{{ loop.cycle(*[]) }}{% endfor %}".to_owned(), "at least one"),
        ("{{ range(2**63 - 1, -2**63, -1) }}".to_owned(), "too large"),
    ] {
        let result = evaluated(&template);
        assert!(result.as_ref().is_err_and(|error| error.contains(says)), "{template}: {result:?}");
    }
}

#[test]
fn the_checks_change_no_result() {
    let mut engine = minijinja::Environment::new();
    engine.set_auto_escape_callback(|_| minijinja::AutoEscape::None);
    for template in [
        "{% for t in tags + ['z'] if t != 'y' %}{{ loop.index }}{{ t }}{{ loop.cycle('-', '+') }}{{ loop.cycle(*tags) }}{% else %}none{% endfor %}",
        "{% for n in [1, 1, 2] %}{% if loop.changed(n, 0) %}{{ n }}{% elif n + 1 > 1 %}={% else %}?{% endif %}{% endfor %}",
        "{% for n in [[1, [2]], 3] recursive %}{% if n is sequence %}({{ loop(n) ~ '' }}){% else %}{{ n * 2 }}{% endif %}{% endfor %}",
        "{% macro m(n, d=[1] + tags) %}{{ n + 1 }}{{ d | join }}{{ caller() }}{% endmacro %}{% call m(1) %}c{{ 2 * 3 }}{% endcall %}",
        "{% set ns = namespace(all=[]) %}{% for n in range(1500) %}{% set ns.all = ns.all + [n] %}{% endfor %}-{{ ns.all | sum }}",
        "{% for g in [{'k': tags[0]}, {'k': 'y'}] | groupby('k') %}{{ g.grouper }}{{ g.list | length }}{% endfor %}",
        "-{{ ([{'k': tags[0]}] | groupby('k') | map('reverse') | first | last) }}{{ (tags and tags[:1] or 0) | first }}",
        "-{{ {'b': tags} | chain({'c': (1, tags[1])}) | tojson(indent=2) }}{{ tags | zip(tags | reverse) | map('join') | join(',') }}",
        "-{{ '%s/%s' | format(*tags) }}{{ 'p q r' | split(none, 1) | last }}{{ {'k': tags} | items | list | tojson }}",
        "-{{ [{'n': 2, 'm': 1}, {'n': 1, 'm': tags | length}] | sort(attribute='n,m') | map(attribute='m') | join }}",
    ] {
        let expected = engine.render_str(template, minijinja::context! { tags => ["x", "y"] }).unwrap();
        assert_eq!(evaluated(template), Ok(json!(expected)), "{template}");
    }
}

#[test]
fn loops_over_thousands_of_objects_are_within_the_limits() {
    let products =
        "{% set p = range(3000) | batch(1) | map('zip', [{'id': 1, 'name': url}]) | map('first') | list %}";
    for template in [
        "{% set s = namespace(v=[]) %}{% for x in p %}{% set s.v = s.v + [x[1]] %}{% endfor %}{{ s.v | length }}",
        "{% for x in p %}{% if loop.last and p[:loop.index] | length == 3000 %}{{ loop.index }}{% else %}{{ p[loop.index:] and '' }}{% endif %}{% endfor %}",
        "{% for x in p %}{% set both = {'all': p, 'one': x} %}{% endfor %}{{ p | length }}",
    ] {
        assert_eq!(evaluated(&format!("{products}{template}")), Ok(json!("3000")), "{template}");
    }
}

#[test]
fn prose_beside_a_pattern_from_the_page_is_no_obstacle() {
    let page = json!({"pattern": "a.*", "names": ["abc"], "text": "word (remark) ".repeat(40)}).to_string();
    assert_eq!(super::field("json: '$.names[?match(@, $.pattern)]'", JSON, page), Ok(json!("abc")));
}

#[test]
fn a_small_file_that_stands_for_a_huge_one_is_refused() {
    let aliased = |key: &str, value: &str, count: usize| {
        let fields: String = (0..count).map(|n| format!(", f{n}: *f")).collect();
        format!("rules: [{{name: r, fields: {{f: &f {{{key}: '{value}'}}{fields}}}}}]")
    };
    let start = "{url: 'http://a.example/{{ n }}', for: {n: {to: 100000}}, json: {v: \"{{ 'x' * 30000 }}\"}}";
    for (text, says) in [
        (aliased("template", &"{{ url }}".repeat(10_000), 90), "fewer aliases"),
        (aliased("css: a, regex", &"(a)".repeat(5_000), 1), "256 MiB"),
        (aliased("xpath", &format!("re:test(., \"{}\")", "(a)".repeat(600)), 90), "256 MiB"),
        (file((0..5_000).map(|n| (format!("f{n}"), json!({"css": "a"}))).collect()), "2,000 fields"),
        (aliased("json", &format!("$[?match(@, \"{}\")]", "()".repeat(500)), 0), "32 groups"),
        (
            format!("rules: [{{name: r, fields: {{a: {{css: a}}}}, key: [{}a]}}]", "a,".repeat(999)),
            "64 fields",
        ),
        (format!("start: [{start}]\nrules: [{{name: r, follow: {{css: a}}}}]"), "256 MiB"),
    ] {
        let error = refusal(text);
        assert!(error.contains(says), "{says}: {error}");
    }
}

#[test]
fn a_query_or_request_that_multiplies_its_page_is_reported() {
    let nested = "[".repeat(9) + &"]".repeat(9);
    let union = format!("[{}*]", "*,".repeat(99)).repeat(8);
    let groups = json!([{"text": "a", "pattern": "(a)".repeat(5_000)}]).to_string();
    let values = vec!["{{ 'x' * 5000000 }}"; 999];
    for (keys, page, says) in [
        (json!({"fields": {"f": {"json": format!("${union}")}}}), nested.as_str(), "work limit"),
        (json!({"fields": {"f": {"json": "$[?match(@.text, @.pattern)]"}}}), &groups, "to be a pattern"),
        (json!({"follow": {"url": "/", "json": values}}), "{}", "4 MiB"),
    ] {
        let mut rule = keys;
        rule["name"] = json!("r");
        let extraction = run(Some(&json!({"rules": [rule]}).to_string()), None, JSON, page.as_bytes());
        assert!(format!("{extraction:?}").contains(says), "{says}: {extraction:?}");
    }
}

#[test]
fn nested_paths_of_many_steps_need_little_stack() {
    let mut field = json!({"json": "$.a"});
    for _ in 0..9 {
        field = json!({"json": format!("${}", ".a".repeat(1_000)), "fields": {"f": field}});
    }
    let rules = RuleSet::parse(&file(json!({"f": field}))).unwrap();
    let thread = std::thread::Builder::new().stack_size(128 << 10);
    assert!(thread.spawn(move || drop(rules)).unwrap().join().is_ok());
}
