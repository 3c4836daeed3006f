//! The user's directory. A journal says which of its files we have written, and with what content; no other is ever replaced.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    fs::{self, File, Permissions},
    io::{self, BufRead as _, BufReader, ErrorKind, Write as _},
    os::unix::fs::{MetadataExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use serde::{Deserialize, Serialize};

use super::{Form, names::Name};
use crate::bodies::digest_in;

/// The directory for our own state, which no URL can name.
const STATE: &str = ".dolomedes";
const JOURNAL: &str = "written.jsonl";
/// A longer journal is shortened.
const JOURNAL_LINES_PER_FILE: usize = 4;
/// In the journal, for a path that stays reserved although its file is gone or edited.
const NO_DIGEST: &str = "none";

/// A line of the journal. It is written before its file.
#[derive(Serialize, Deserialize)]
struct Written {
    url: String,
    path: String,
    digest: String,
}

/// The content of a file.
pub(super) enum Content {
    Bytes(Vec<u8>),
    /// A stored body, which is named after its digest.
    File(PathBuf),
}

/// What became of a file.
pub(super) enum Change {
    Written,
    Same,
    /// The user has changed it, so it stays as it is.
    Edited,
    /// The user has changed the stored body through its hard link, and the file is gone.
    Lost,
}

/// A directory that receives a copy.
pub struct Folder {
    root: PathBuf,
    /// The directory for the state of this form of copy.
    pub state: PathBuf,
    pub(super) form: Form,
    /// Locked for the whole run.
    journal: File,
    /// By URL. A path never changes, so that links to it keep working.
    pub(super) paths: BTreeMap<String, String>,
    /// The paths with each digest that we have given them.
    digests: HashSet<(String, String)>,
    /// The paths in use, in lower case because some file systems ignore it, and whether each is a directory.
    taken: HashMap<String, bool>,
}

fn digest_of(path: &Path) -> io::Result<String> {
    Ok(blake3::Hasher::new().update_reader(File::open(path)?)?.finalize().to_string())
}

impl Folder {
    /// The directory for the state of a copy in `root`.
    pub fn state_of(root: &Path, form: Form) -> PathBuf {
        root.join(STATE).join(match form {
            Form::Site => "site",
            Form::Markdown => "markdown",
            Form::Files => "files",
        })
    }

    /// Creates the directory if needed, and locks it.
    pub fn open(root: &Path, form: Form) -> anyhow::Result<Self> {
        let state = Self::state_of(root, form);
        fs::create_dir_all(&state)?;
        // The state has cookies, and a copy is often published.
        fs::set_permissions(root.join(STATE), Permissions::from_mode(0o700))
            .or_else(|error| if error.kind() == ErrorKind::PermissionDenied { Ok(()) } else { Err(error) })?;
        let journal = File::options().read(true).append(true).create(true).open(state.join(JOURNAL))?;
        journal.try_lock().context("another `download` is using it; wait for that to end")?;

        let lines = BufReader::new(journal.try_clone()?).split(b'\n');
        let mut folder = Self {
            root: root.to_owned(),
            state,
            form,
            journal,
            paths: BTreeMap::new(),
            digests: HashSet::new(),
            taken: HashMap::new(),
        };
        let mut count = 0;
        for line in lines {
            count += 1;
            // A line that a crash has cut has no file.
            let Ok(Written { url, path, digest }) = serde_json::from_slice(&line?) else { continue };
            if path.split('/').any(|part| part.is_empty() || part.starts_with('.')) {
                continue;
            }
            for (at, _) in path.match_indices('/') {
                folder.taken.insert(path[..at].to_lowercase(), true);
            }
            folder.taken.insert(path.to_lowercase(), false);
            folder.digests.insert((path.clone(), digest));
            folder.paths.insert(url, path);
        }
        if count > JOURNAL_LINES_PER_FILE * folder.paths.len() + 1 {
            folder.shorten_journal()?;
        }
        Ok(folder)
    }

    /// Leaves one line for each URL, with the digest of its file if we have written that.
    fn shorten_journal(&mut self) -> anyhow::Result<()> {
        let mut lines = String::new();
        for (url, path) in &self.paths {
            let own =
                self.current(path)?.filter(|digest| self.digests.contains(&(path.clone(), digest.clone())));
            let digest = own.unwrap_or_else(|| NO_DIGEST.to_owned());
            lines += &format!(
                "\n{}",
                serde_json::to_string(&Written { url: url.clone(), path: path.clone(), digest })?
            );
        }

        let path = self.state.join(JOURNAL);
        self.journal = dolomedes_storage::file::replace_via(&path, &path.with_extension("new"), |file| {
            file.lock()?;
            file.write_all(lines.as_bytes())
        })?;
        Ok(())
    }

    /// Takes the first free path. A directory can be shared, but not through a symbolic link.
    fn claim(&mut self, is_directory: bool, url: &str, path_with: impl Fn(&str) -> String) -> String {
        /// After so many numbers, a hash finds a free name at once.
        const MAX_NUMBER: u64 = 99;
        let mut path = path_with("");
        for number in 2.. {
            let found = self
                .taken
                .get(&path.to_lowercase())
                .copied()
                .or_else(|| self.root.join(&path).symlink_metadata().ok().map(|it| it.is_dir()));
            if found.is_none_or(|is_shared| is_shared && is_directory) {
                break;
            }
            let number = if number <= MAX_NUMBER {
                number
            } else {
                xxhash_rust::xxh3::xxh3_64_with_seed(url.as_bytes(), number)
            };
            path = path_with(&format!("-{number}"));
        }
        self.taken.insert(path.to_lowercase(), is_directory);
        path
    }

    /// Gives a path to each URL that has none. Directories come first, so that a file `a` gives way to `a/b`.
    pub(super) fn assign(&mut self, mut names: Vec<(&str, Name)>) {
        names.retain(|(url, _)| !self.paths.contains_key(*url));
        let mut parents = Vec::new();
        for (_, name) in &names {
            let mut parent = String::new();
            for directory in &name.directories {
                parent = self.claim(true, "", |suffix| [&parent, directory, suffix].concat()) + "/";
            }
            parents.push(parent);
        }
        for ((url, name), parent) in names.iter().zip(parents) {
            let path = self.claim(false, url, |suffix| parent.clone() + &name.with(suffix));
            self.paths.insert((*url).to_owned(), path);
        }
    }

    /// The digest of the file at `path`, if there is one. It is empty for a symbolic link on the way, or anything else than a file.
    fn current(&self, path: &str) -> io::Result<Option<String>> {
        for end in path.match_indices('/').map(|(at, _)| at).chain([path.len()]) {
            match self.root.join(&path[..end]).symlink_metadata() {
                Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
                Err(error) => return Err(error),
                Ok(found) if end < path.len() && found.is_dir() || end == path.len() && found.is_file() => {}
                Ok(_) => return Ok(Some(String::new())),
            }
        }
        digest_of(&self.root.join(path)).map(Some)
    }

    #[expect(
        clippy::disallowed_methods,
        reason = "our staging file, a stored body, and a file whose digest is in the journal"
    )]
    pub(super) fn write(&self, url: &str, path: &str, content: &Content) -> anyhow::Result<Change> {
        let digest = match content {
            Content::Bytes(bytes) => blake3::hash(bytes).to_string(),
            Content::File(source) => digest_in(&source.to_string_lossy()).to_owned(),
        };
        let found = self.current(path)?;
        if found.as_ref() == Some(&digest) {
            return Ok(Change::Same);
        }
        let mut is_lost = false;
        if let Content::File(source) = content {
            if source.exists() && digest_of(source)? != digest {
                fs::remove_file(source)?;
            }
            is_lost = !source.exists();
        }
        if found.is_some_and(|found| !self.digests.contains(&(path.to_owned(), found))) {
            return Ok(Change::Edited);
        }
        if is_lost {
            return Ok(Change::Lost);
        }

        let line = serde_json::to_string(&Written { url: url.to_owned(), path: path.to_owned(), digest })?;
        (&self.journal).write_all(format!("\n{line}").as_bytes())?;
        let staged = self.state.join("staged");
        // After a crash, it may be a link to a body.
        if staged.exists() {
            fs::remove_file(&staged)?;
        }
        match content {
            Content::Bytes(bytes) => fs::write(&staged, bytes)?,
            // Two files of the copy must not share a body, or an edit would change both.
            Content::File(source)
                if source.metadata()?.nlink() == 1 && fs::hard_link(source, &staged).is_ok() => {}
            Content::File(source) => _ = fs::copy(source, &staged)?,
        }
        let target = self.root.join(path);
        fs::create_dir_all(target.parent().unwrap_or(&self.root))?;
        fs::rename(staged, target)?;
        Ok(Change::Written)
    }

    /// Whether the file of a URL is there as we wrote it.
    pub(super) fn has_own(&self, url: &str) -> io::Result<bool> {
        let Some(path) = self.paths.get(url) else { return Ok(false) };
        Ok(self.current(path)?.is_some_and(|digest| self.digests.contains(&(path.clone(), digest))))
    }

    #[expect(clippy::disallowed_methods, reason = "a file whose digest is in the journal")]
    pub(super) fn remove(&self, url: &str) -> io::Result<()> {
        if self.has_own(url)?
            && let Some(path) = self.paths.get(url)
        {
            fs::remove_file(self.root.join(path))?;
        }
        Ok(())
    }

    /// Makes all that was written durable.
    pub(super) fn sync(&self) -> io::Result<()> {
        Ok(rustix::fs::syncfs(&self.journal)?)
    }
}
