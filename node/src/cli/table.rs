//! Writes items or rows in the format that a file's extension names.

use std::{
    fs::{File, Permissions},
    io::{self, IsTerminal as _, Write},
    os::unix::fs::PermissionsExt as _,
    path::Path,
};

use anyhow::{Context as _, anyhow, ensure};
use clap::ValueEnum as _;
use dolomedes_items::RuleVersion;
use dolomedes_results::{GONE_FILE, ITEMS_FILE};
use dolomedes_results::{PAGES_FILE, record::SKIPPED_FILE};
use dolomedes_sink::sink::{Altered, Export, Format};

use super::Usage;

/// The format that a file's extension names. It must be able to hold the items of `rules`.
pub(super) fn format_of(path: &Path, rules: Option<&RuleVersion>) -> Result<Format, Usage> {
    let shown = path.display();
    let Ok(format) = Format::from_str(&path.extension().unwrap_or_default().to_string_lossy(), true) else {
        return Err(Usage(anyhow!(
            "`{shown}` needs one of the extensions .csv, .json, .jsonl, .parquet, .xlsx and .sqlite"
        )));
    };

    let tables =
        rules.map_or(0, |it| it.rules.item_types().values().filter(|fields| !fields.is_empty()).count());
    if tables > 1 && matches!(format, Format::Csv | Format::Parquet) {
        return Err(Usage(anyhow!(
            "`{shown}` can hold the items of only one rule; use .xlsx, .sqlite or .json"
        )));
    }
    Ok(format)
}

/// Writes to the file, or else to standard output. Returns the number of cells that the format has cut.
pub(super) fn write(export: &Export<'_>, format: Format, path: Option<&Path>) -> anyhow::Result<u64> {
    let mut altered = Altered::default();
    write_to(&Export { replaces: path, ..*export }, format, path, &mut altered)?;

    let Altered { quoted, cut } = altered;
    if quoted > 0 {
        eprintln!(
            "warning: {quoted} cells got an apostrophe, so that a spreadsheet runs no formula; XLSX and JSON keep them, as does the --exact of `items`"
        );
    }
    if cut > 0 {
        eprintln!(
            "warning: {cut} cells were cut, because a spreadsheet takes only 32,767 characters; SQLite and JSON keep them whole"
        );
    }
    Ok(cut)
}

fn write_to(
    export: &Export<'_>,
    format: Format,
    path: Option<&Path>,
    altered: &mut Altered,
) -> anyhow::Result<()> {
    let mut encode = |out: &mut (dyn Write + Send)| export.write(format, out).map(|counts| *altered = counts);
    let Some(path) = path else {
        if format == Format::Sqlite {
            return Err(Usage(anyhow!("a database needs a file; add --file")).into());
        }
        if matches!(format, Format::Parquet | Format::Xlsx) && io::stdout().is_terminal() {
            return Err(Usage(anyhow!("this format is not for a terminal; add --file")).into());
        }
        return unless_closed(encode(&mut io::stdout()));
    };
    let written =
        if format == Format::Sqlite { export.write_sqlite(path) } else { replace(path, |file| encode(file)) };
    written.with_context(|| format!("cannot write `{}`", path.display()))
}

/// Ignores that the reader of standard output has left, as `head` does.
pub(super) fn unless_closed(result: anyhow::Result<()>) -> anyhow::Result<()> {
    match result {
        Err(error)
            if error.downcast_ref::<io::Error>().is_some_and(|it| it.kind() == io::ErrorKind::BrokenPipe) =>
        {
            Ok(())
        }
        other => other,
    }
}

/// Replaces the file at once, so that its readers never see a part of the table.
pub(super) fn replace(
    path: &Path,
    write: impl FnOnce(&mut File) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let old = path.metadata().ok();
    ensure!(
        old.as_ref().is_none_or(|old| old.is_file()),
        "it is not a regular file; leave out --file for standard output"
    );
    let path = path.canonicalize().or_else(|_| std::path::absolute(path))?;
    let dir = path.parent().unwrap_or(&path);
    let is_output = [ITEMS_FILE, GONE_FILE, PAGES_FILE, SKIPPED_FILE].iter().any(|name| path.ends_with(name));
    ensure!(!is_output || !dir.join(PAGES_FILE).exists(), "that is a file of a crawl; choose another --file");
    let permissions = old.map_or(Permissions::from_mode(0o666), |old| old.permissions());
    let mut staged = tempfile::Builder::new().permissions(permissions).tempfile_in(dir)?;
    write(staged.as_file_mut())?;
    staged.as_file().sync_all()?;
    staged.persist(&path)?;
    Ok(dolomedes_storage::file::sync(dir)?)
}

/// Refuses an output file that the command also reads.
pub(super) fn check_not_input(output: &Path, inputs: [&Option<std::path::PathBuf>; 2]) -> Result<(), Usage> {
    let Ok(output) = output.canonicalize() else { return Ok(()) };
    if inputs.into_iter().flatten().any(|input| input.canonicalize().is_ok_and(|input| input == output)) {
        return Err(Usage(anyhow!(
            "`{}` is an input of this command; choose another file for the result",
            output.display()
        )));
    }
    Ok(())
}
