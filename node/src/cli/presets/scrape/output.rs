//! What `scrape` makes of its pages, and where that goes.

use std::{
    collections::HashSet,
    fs::File,
    io::{self, BufWriter, IsTerminal as _, Seek as _, Write as _},
    path::PathBuf,
    sync::Arc,
};

use anyhow::{Context as _, anyhow, bail};
use clap::ValueEnum;
use dolomedes_crawl::crawl::SinglePage;
use dolomedes_items::{RuleVersion, on_pool};
use dolomedes_results::{CurrentItems, Lines};
use dolomedes_rules::{Content, ContentFormat, Extract, tables};
use dolomedes_sink::sink::{Export, Format, Rows};
use serde_json::{Value, json};

use super::{INTERNAL, ScrapeArgs};
use crate::cli::{
    Usage,
    presets::counted,
    table::{self, check_not_input, replace},
};

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum PageFormat {
    #[value(alias = "md")]
    Markdown,
    #[value(alias = "txt")]
    Text,
    #[value(alias = "htm")]
    Html,
    Links,
    Json,
}

enum Wanted {
    Pages(PageFormat),
    Table(usize),
    Items(Arc<RuleVersion>),
}

pub(super) struct Output {
    wanted: Wanted,
    /// `None` for plain text.
    format: Option<Format>,
    path: Option<PathBuf>,
    is_main: bool,
    has_many_pages: bool,
    /// What is written at the end. Text for standard output does not wait here.
    rows: Rows,
    /// Item lines, or the text of pages.
    text: BufWriter<File>,
    keys: HashSet<u128>,
}

impl Output {
    pub(super) fn new(
        args: &ScrapeArgs,
        rules: Option<Arc<RuleVersion>>,
        has_many_pages: bool,
    ) -> anyhow::Result<Self> {
        let path = args.options.out.clone().filter(|path| path.as_os_str() != "-");
        if let Some(path) = &path {
            check_not_input(path, [&args.options.seeds, &args.options.job.rules])?;
        }
        let of_file = path.as_deref().map(|path| table::format_of(path, rules.as_deref())).transpose();
        let (wanted, format) = if let Some(rules) = rules {
            (Wanted::Items(rules), of_file?.or(Some(Format::Jsonl)))
        } else if let Some(number) = args.table {
            (
                Wanted::Table(number.get()),
                of_file?.or(Some(if args.options.json { Format::Jsonl } else { Format::Csv })),
            )
        } else if let Ok(Some(format)) = of_file {
            if args.format.is_some_and(|it| it != PageFormat::Json) {
                return Err(Usage(anyhow!(
                    "the extension of -o names a table; leave out --as, or choose another name"
                ))
                .into());
            }
            (Wanted::Pages(PageFormat::Json), Some(format))
        } else {
            let by_extension = || PageFormat::from_str(path.as_ref()?.extension()?.to_str()?, true).ok();
            let format = args.format.or(args.options.json.then_some(PageFormat::Json)).or_else(by_extension);
            if format.is_none() && path.as_ref().is_some_and(|path| path.extension().is_some()) {
                return Err(Usage(anyhow!(
                    "the extension of -o names no format; use .md, .txt, .html or .json, or add --as"
                ))
                .into());
            }
            (Wanted::Pages(format.unwrap_or(PageFormat::Markdown)), None)
        };
        Ok(Self {
            wanted,
            format,
            path,
            is_main: !args.whole_page,
            has_many_pages,
            rows: Rows::new()?,
            text: BufWriter::new(tempfile::tempfile()?),
            keys: HashSet::new(),
        })
    }

    pub(super) fn rules(&self) -> Option<&Arc<RuleVersion>> {
        if let Wanted::Items(rules) = &self.wanted { Some(rules) } else { None }
    }

    /// The outer error is one of the output, and the inner one belongs to this page.
    pub(super) async fn add(&mut self, mut page: SinglePage) -> anyhow::Result<anyhow::Result<SinglePage>> {
        match self.wanted {
            Wanted::Pages(format) => {
                page.report_shell();
                return self.add_page(page, format).await;
            }
            Wanted::Items(ref rules) => {
                let output = match items_of(&mut page, rules, &mut self.keys).await {
                    Ok(output) => output,
                    Err(error) => return Ok(Err(error)),
                };
                self.text.write_all(&output.lines)?;
                if let Some(extract) = only_extract(rules).filter(|_| self.has_many_pages)
                    && output.found.extraction.counts.iter().all(|(_, counts)| counts.items == 0)
                {
                    page.diagnostics.note(format!("the page has no {} of its own", extract.noun()));
                }
            }
            Wanted::Table(number) => {
                page.report_shell();
                let input = page.input.clone();
                let table =
                    match on_pool(move || tables::nth(&input.page(), number)).await.context(INTERNAL)? {
                        Ok(table) if table.rows.is_empty() => {
                            return Ok(Err(anyhow!(
                                "table {number} has no rows; if a script adds them, pass --render always"
                            )));
                        }
                        Ok(table) => table,
                        Err(cause) => return Ok(Err(anyhow!(cause))),
                    };
                if table.hidden_rows > 0 {
                    eprintln!(
                        "warning: the page hides {} rows of table {number}, so they are left out; --rules reads them",
                        table.hidden_rows
                    );
                }
                for mut row in table.rows {
                    row.resize(table.columns.len(), String::new());
                    self.rows.push(
                        "data",
                        table
                            .columns
                            .iter()
                            .map(String::as_str)
                            .zip(row.into_iter().map(Value::from))
                            .collect(),
                    )?;
                }
            }
        }
        Ok(Ok(page))
    }

    async fn add_page(
        &mut self,
        mut page: SinglePage,
        format: PageFormat,
    ) -> anyhow::Result<anyhow::Result<SinglePage>> {
        let content = match format {
            PageFormat::Links => None,
            PageFormat::Html => Some(Content { format: ContentFormat::Html, main: false }),
            PageFormat::Text => Some(Content { format: ContentFormat::Text, main: self.is_main }),
            PageFormat::Markdown | PageFormat::Json => {
                Some(Content { format: ContentFormat::Markdown, main: self.is_main })
            }
        };
        let is_json = format == PageFormat::Json;
        let read = move || (page.content(content, is_json), page.outline(is_json || content.is_none()), page);
        let (output, outline, page) = on_pool(read).await.context(INTERNAL)?;
        let url = page.input.url.as_str();

        let text = match output.found.extraction.content {
            _ if content.is_none() => outline.links.join("\n"),
            None => {
                return Ok(Err(anyhow!(
                    "{}; `dolomedes fetch --body` gives its bytes",
                    page.diagnostics.texts().next().unwrap_or("it has no text")
                )));
            }
            Some(markdown) if is_json => {
                let cells = vec![
                    ("url", json!(url)),
                    ("title", json!(output.title.or(outline.title))),
                    ("markdown", json!(markdown)),
                    ("links", json!(outline.links)),
                    ("metadata", json!(output.found.metadata)),
                ];
                if self.format.is_some() {
                    self.rows.push("pages", cells)?;
                    return Ok(Ok(page));
                }
                let usage = (!page.usage.is_empty()).then(|| ("usage", json!(page.usage)));
                Value::from_iter(cells.into_iter().chain(usage)).to_string()
            }
            Some(text) if self.has_many_pages => format!("<!-- {url} -->\n\n{text}\n"),
            Some(text) => text,
        };
        if self.path.is_some() {
            writeln!(self.text, "{text}")?;
        } else if io::stdout().is_terminal() {
            // A page must not control the terminal.
            writeln!(
                io::stdout(),
                "{}",
                text.replace(|c: char| c.is_control() && !c.is_whitespace(), "\u{fffd}")
            )?;
        } else {
            writeln!(io::stdout(), "{text}")?;
        }
        Ok(Ok(page))
    }

    /// Writes what has waited, and returns whether there is a result, and all of it was written.
    pub(super) fn finish(self) -> anyhow::Result<bool> {
        let rules = self.rules().cloned();
        let Some(format) = self.format else {
            if let Some(path) = &self.path {
                let mut text = self.text.into_inner()?;
                text.rewind()?;
                replace(path, |file| Ok(io::copy(&mut text, file).map(drop)?))
                    .with_context(|| format!("cannot write `{}`", path.display()))?;
            }
            return Ok(true);
        };

        let items = match rules {
            Some(_) => CurrentItems::read(
                Lines::of([("the items".to_owned(), self.text.into_inner()?)])?.into(),
                &mut |_| {},
            )?,
            None => self.rows.finish()?,
        };
        if items.count() == 0 {
            match rules.as_deref().and_then(only_extract) {
                Some(extract) => eprintln!(
                    "warning: no {} was found, so nothing is written; {}",
                    extract.noun(),
                    Extract::REMEDY
                ),
                None => eprintln!(
                    "warning: the rules give no item, so nothing is written; `dolomedes rules try` shows why, and a detail page needs its --rule"
                ),
            }
            return Ok(false);
        }
        let export = Export { is_bare: rules.is_none(), ..Export::new(&items, rules.as_deref()) };
        let cut = table::write(&export, format, self.path.as_deref())?;
        if let Some(path) = &self.path {
            eprintln!("{} in {}", counted(items.count(), "row"), path.display());
        }
        Ok(cut == 0)
    }
}

/// Applies the rules, and notes what only a crawl would do with them.
pub(super) async fn items_of(
    page: &mut SinglePage,
    rules: &Arc<RuleVersion>,
    keys: &mut HashSet<u128>,
) -> anyhow::Result<dolomedes_items::Output> {
    let output = page.items(rules, keys).await;
    if let Some(failure) = output.call_failure {
        bail!("{}", failure.traceback.unwrap_or(failure.cause).trim_end());
    }

    if output.lines.is_empty() {
        page.report_shell();
    }
    if let count @ 1.. = output.found.requests.len() + output.found.extraction.follow.len() {
        page.diagnostics.note(format!(
            "the rules lead to {}, which only `crawl` fetches",
            counted(count, "further page")
        ));
    }
    if rules.rules.downloads().next().is_some() {
        page.diagnostics.note("only `crawl` fetches files, so fields with `download` keep their URLs");
    }
    Ok(output)
}

/// The kind of the only rule, as with `--extract`.
fn only_extract(rules: &RuleVersion) -> Option<Extract> {
    if let [rule] = &rules.profiles[..] { rule.extract } else { None }
}
