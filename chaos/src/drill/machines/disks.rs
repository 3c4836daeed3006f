//! Faults in the disks and data directories of nodes.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use super::{super::plan::Corruption, Disk, Machines, Stop, unsupported};

impl Machines {
    pub(super) fn disk(&mut self, node: u64) -> Result<&mut Disk, Stop> {
        let disk = self.disks.as_mut().and_then(|disks| disks.get_mut(&node));
        disk.ok_or_else(|| unsupported(format!("node {node} has no disk image")))
    }

    /// Injects a disk fault, after which the node is allowed to exit.
    pub(in crate::drill) fn inject_disk_fault(
        &mut self,
        node: u64,
        how: impl FnOnce(&mut Disk) -> Result<(), String>,
    ) -> Result<(), Stop> {
        self.may_exit.insert(node);
        how(self.disk(node)?).map_err(unsupported)
    }

    /// Undoes a disk fault.
    pub(in crate::drill) fn repair_disk(&mut self, node: u64) -> Result<(), Stop> {
        self.disk(node)?.repair().map_err(unsupported)
    }

    /// The data directory of a stopped node. A running one might never read the changed files.
    fn stopped_dir(&self, node: u64) -> Result<PathBuf, Stop> {
        match self.cluster.nodes.iter().any(|found| found.id == node && found.runs()) {
            true => Err(unsupported(format!(
                "node {node} is running; `kill` or `stop` it before changing its data"
            ))),
            false => self.dir(node),
        }
    }

    /// Deletes the data of a stopped node.
    pub(in crate::drill) fn lose_data(&self, node: u64) -> Result<(), Stop> {
        // The directory itself may be a mount.
        for entry in fs::read_dir(self.stopped_dir(node)?).map_err(unsupported)? {
            let path = entry.map_err(unsupported)?.path();
            let gone = if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
            gone.map_err(unsupported)?;
        }
        Ok(())
    }

    /// Saves a copy of the data of a stopped node.
    pub(in crate::drill) fn keep_data(&self, node: u64) -> Result<(), Stop> {
        let dir = self.stopped_dir(node)?;
        let old = dir.with_extension("old");
        copy(&dir, &old).map_err(|error| unsupported(format!("cannot copy `{}`: {error}", dir.display())))
    }

    /// Rolls the data back to that copy.
    pub(in crate::drill) fn put_back_data(&self, node: u64) -> Result<(), Stop> {
        self.lose_data(node)?;
        let dir = self.stopped_dir(node)?;
        let old = dir.with_extension("old");
        copy(&old, &dir).map_err(|error| unsupported(format!("cannot copy `{}`: {error}", old.display())))
    }

    /// Corrupts the last file that matches `file`, and describes the damage.
    pub(in crate::drill) fn damage(&self, node: u64, file: &str, how: Corruption) -> Result<String, Stop> {
        let dir = self.stopped_dir(node)?;
        let path = last_of(&dir, file).map_err(unsupported)?;
        let path = path.ok_or_else(|| unsupported(format!("node {node} has no file `{file}`")))?;
        let name = path.strip_prefix(&dir).unwrap_or(&path).display().to_string();
        let mut bytes = fs::read(&path).map_err(unsupported)?;
        let middle = bytes.len() / 2;
        match how {
            Corruption::Delete => fs::remove_file(&path).map_err(unsupported)?,
            Corruption::Cut => fs::write(&path, &bytes[..middle]).map_err(unsupported)?,
            Corruption::Flip => {
                let byte = bytes.get_mut(middle).ok_or_else(|| unsupported(format!("`{name}` is empty")))?;
                *byte ^= 1;
                fs::write(&path, bytes).map_err(unsupported)?;
            }
        }
        Ok(match how {
            Corruption::Delete => format!("`{name}` was deleted"),
            Corruption::Cut => format!("`{name}` was truncated to {middle} bytes"),
            Corruption::Flip => format!("a bit was flipped in byte {middle} of `{name}`"),
        })
    }
}

/// The last file in sort order that matches `file`, whose name may contain one `*`.
fn last_of(dir: &Path, file: &str) -> io::Result<Option<PathBuf>> {
    let (folder, name) = file.rsplit_once('/').unwrap_or(("", file));
    let (start, end) = name.split_once('*').unwrap_or((name, ""));
    let mut found = Vec::new();
    for entry in fs::read_dir(dir.join(folder))? {
        let entry = entry?.file_name().to_string_lossy().into_owned();
        let like = match name.contains('*') {
            true => entry.strip_prefix(start).is_some_and(|rest| rest.ends_with(end)),
            false => entry == name,
        };
        if like {
            found.push(entry);
        }
    }
    Ok(found.into_iter().max().map(|name| dir.join(folder).join(name)))
}

/// Copies a directory recursively.
fn copy(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        match entry.file_type()?.is_dir() {
            true => copy(&entry.path(), &target)?,
            false => drop(fs::copy(entry.path(), target)?),
        }
    }
    Ok(())
}
