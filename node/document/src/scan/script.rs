//! The files that a script imports. A core.
//!
//! A full JavaScript parser would add minutes to the build. This only tells code from comments, strings and regular expressions.

use super::links::MAX_LINKS;

/// Words after which a slash begins a regular expression.
const OPERATORS: [&str; 10] =
    ["return", "typeof", "case", "in", "of", "else", "void", "yield", "await", "throw"];

/// The references of `import`, `export … from` and `new URL(…, import.meta.url)`, as written. At most [`MAX_LINKS`].
/// `path` is that of the script's URL.
pub fn imports(source: &str, path: &str) -> Vec<String> {
    // VitePress loads a page's lean module first, and its whole one after a click. It computes both names.
    let mut found = Vec::from_iter(path.strip_suffix(".lean.js").map(|stem| format!("{stem}.js")));
    let mut tokens = Tokens { rest: source, allows_regex: true, braces: Vec::new() };
    let mut before = [""; 3];
    let mut in_preloads = false;
    while found.len() < MAX_LINKS
        && let Some(token) = tokens.next()
    {
        if let Some(text) = literal(token) {
            let after = tokens.rest.trim_start();
            let is_path =
                ["./", "../", "/", "http://", "https://"].iter().any(|start| text.starts_with(start));
            let is_reference = match before {
                [_, _, "import" | "from"] => is_path,
                [owner, "import", "("] => is_path && owner != "." && after.starts_with([')', ',']),
                ["new", "URL", "("] => {
                    !text.ends_with(['/', '.'])
                        && after.trim_start_matches([',', ' ']).starts_with("import.meta.url")
                }
                _ => in_preloads && is_path,
            };
            if is_reference {
                found.push(text.to_owned());
            } else if in_preloads {
                found.extend(below_root(text, path));
            }
        }

        // Vite lists the style sheets of lazy modules in this array.
        in_preloads = before[1..] == ["const", "__vite__mapDeps"] || in_preloads && token != "]";
        before = [before[1], before[2], token];
    }
    found
}

/// The files that an import map names.
pub(super) fn import_map(json: &str) -> Vec<String> {
    let map: serde_json::Value = serde_json::from_str(json).unwrap_or_default();
    let scopes = map["scopes"].as_object().into_iter().flat_map(|it| it.values());
    let mut found = Vec::new();
    for entries in scopes.chain([&map["imports"]]).filter_map(|it| it.as_object()) {
        found.extend(
            entries.values().filter_map(|it| it.as_str()).filter(|it| !it.ends_with('/')).map(str::to_owned),
        );
    }
    found
}

/// Whether a prefetched URL is a file for scripts. Any other may be the next page, to which the scope applies.
pub fn is_for_scripts(reference: &str) -> bool {
    let path = reference.split(['?', '#']).next().unwrap_or_default();
    [".js", ".mjs", ".css", ".json", ".wasm"].iter().any(|extension| path.ends_with(extension))
}

/// Resolves a path that starts at the root of an application, by the directory that it shares with the `script`.
fn below_root(path: &str, script: &str) -> Option<String> {
    let (root, _) = script.rsplit_once(&format!("/{}/", path.split_once('/')?.0))?;
    Some(format!("{root}/{path}"))
}

/// The text of a string that has neither escapes nor substitutions.
fn literal(token: &str) -> Option<&str> {
    let text = token.strip_circumfix(['"', '\'', '`'], token.get(..1)?)?;
    (!text.is_empty() && !text.contains('\\') && !text.starts_with("data:")).then_some(text)
}

struct Tokens<'a> {
    rest: &'a str,
    allows_regex: bool,
    /// For each open brace, whether it has begun a substitution in a template.
    braces: Vec<bool>,
}

impl<'a> Tokens<'a> {
    fn skip_comments(&mut self) {
        loop {
            self.rest = self.rest.trim_start();
            let end = match self.rest.as_bytes() {
                [b'/', b'/', ..] => "\n",
                [b'/', b'*', ..] => "*/",
                _ => return,
            };
            self.rest = self.rest[2..].split_once(end).map_or("", |(_, rest)| rest);
        }
    }

    fn next(&mut self) -> Option<&'a str> {
        self.skip_comments();
        let is_word = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'$' | 0x80..);
        let first = self.rest.bytes().next()?;
        let length = match first {
            b'"' | b'\'' | b'`' => self.length_until(first),
            b'/' if self.allows_regex => self.length_until(first),
            b'}' if self.braces.pop() == Some(true) => self.length_until(b'`'),
            b'+' | b'-' if self.rest.as_bytes().get(1) == Some(&first) => 2,
            _ => self.rest.bytes().take_while(|byte| is_word(*byte)).count().max(1),
        };
        let (token, rest) = self.rest.split_at_checked(length)?;
        self.rest = rest;

        if token.ends_with('{') {
            self.braces.push(length > 1);
        }
        let is_operator = length == 1 && !is_word(first) && !matches!(first, b')' | b']');
        self.allows_regex = is_operator || token.ends_with('{') || OPERATORS.contains(&token);
        Some(token)
    }

    /// The length of a string, a regular expression or a piece of a template.
    fn length_until(&self, end: u8) -> usize {
        let mut bytes = self.rest.bytes().enumerate().skip(1);
        let mut in_class = false;
        while let Some((at, byte)) = bytes.next() {
            match (byte, end) {
                (b'\\', _) => _ = bytes.next(),
                (b'[' | b']', b'/') => in_class = byte == b'[',
                (b'$', b'`') if self.rest[at..].starts_with("${") => return at + 2,
                // A wrong guess about a slash then costs only one line.
                (b'\n', b'"' | b'\'' | b'/') => return at + 1,
                _ if byte == end && !in_class => return at + 1,
                _ => {}
            }
        }
        self.rest.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_code_imports() {
        for (source, expected) in [
            (
                r#"import{a}from"./a.js";import '/b.js';export*from"../c.js";import d from "vue""#,
                "./a.js /b.js ../c.js",
            ),
            (
                "x=()=>import(/* lazy */`./a.js`);import('./'+b);import(`./${c}.js`);db.import('./d')",
                "./a.js",
            ),
            (
                "new URL('a.wasm', import.meta.url);new URL('/b', location);new URL('.',import.meta.url)",
                "a.wasm",
            ),
            ("/** @type {import('./a')} */ // import './b'\ns=\"import './c'\";t=`import './d'`", ""),
            (r#"r=/[/"]\/'/g;n=i++/2;t=`é${{a:`'`}.a+import("./a.js")}"`;import("./b.js")"#, "./a.js ./b.js"),
            (
                r#"const __vite__mapDeps=(i,d=(m.f=["assets/a.css"]))=>i;x=["assets/b.css"]"#,
                "/docs/assets/a.css",
            ),
        ] {
            assert_eq!(imports(source, "/docs/assets/chunks/app.js").join(" "), expected, "{source}");
        }
    }

    proptest::proptest! {
        #[test]
        fn references_are_parts_of_any_source(source in r#"(import|\./|[é"'`/*\\${}()\[\]\n]){0,30}"#) {
            assert!(imports(&source, "/").iter().all(|it| source.contains(it)));
        }
    }
}
