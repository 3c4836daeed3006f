//! Snapshot storage: one interface over a directory or an S3-compatible bucket.

#![expect(clippy::disallowed_methods, reason = "folders that this cluster has reserved")]

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::Permissions,
    os::unix::fs::PermissionsExt as _,
    sync::Arc,
};

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use dolomedes_options::Usage;
use dolomedes_sink::s3;
use futures_util::{StreamExt as _, TryStreamExt as _};
use object_store::{ObjectStore, ObjectStoreExt as _, PutMode, local::LocalFileSystem, path::Path};

use super::{
    manifest::{Manifest, UnknownFormat, is_name, name_at},
    retention::MAX_CLOCK_SKEW_MS,
};

pub(super) const MANIFEST: &str = "MANIFEST";
/// Reserves a folder for one cluster. It is created first and holds the cluster's id.
const OWNER: &str = "CLUSTER";
/// How far a name may run ahead of the clock and still sort after all earlier snapshots.
const MAX_AHEAD_MS: u64 = MAX_CLOCK_SKEW_MS - 60_000;
/// Stands for the newest snapshot.
const LATEST: &str = "latest";

#[derive(Debug, thiserror::Error)]
#[error("access is denied ({})", s3::SOURCES)]
struct Denied;

/// Says where credentials come from if the store has refused them.
fn explain(error: object_store::Error) -> anyhow::Error {
    // `object_store` reports the status of a listing only as text.
    let (denied, error) = (error.to_string().contains("403 Forbidden"), anyhow::Error::new(error));
    if denied { error.context(Denied) } else { error }
}

/// A directory or bucket of snapshots. Cheap to clone.
#[derive(Clone, Debug)]
pub struct SnapshotStore {
    store: Arc<dyn ObjectStore>,
    /// The path prefix within the store.
    root: String,
    /// The location as the user wrote it.
    named: String,
}

/// A folder with the name of a snapshot.
#[derive(Default)]
pub struct Found {
    /// Its name in the store.
    pub name: String,
    /// `None` if the snapshot is in progress or was never completed.
    pub manifest: Option<anyhow::Result<Manifest>>,
}

impl SnapshotStore {
    /// Opens a directory or `s3://BUCKET/PREFIX`. S3 settings come from the standard `AWS_…` environment
    /// variables.
    pub fn open(named: &str, create: bool) -> anyhow::Result<Self> {
        let usage = |error: anyhow::Error| anyhow::Error::new(Usage(error));
        let Some(rest) = named.strip_prefix("s3://") else {
            if named.contains("://") {
                return Err(usage(anyhow::anyhow!("`{named}`: expected a directory or s3://BUCKET/PREFIX")));
            }
            if create {
                dolomedes_storage::private::create_dir(named.as_ref())
                    .with_context(|| format!("cannot create `{named}`"))?;
            }
            let store =
                LocalFileSystem::new_with_prefix(named).with_context(|| format!("cannot open `{named}`"))?;
            let store = store.with_fsync(true).with_automatic_cleanup(true);
            return Ok(Self { store: Arc::new(store), root: String::new(), named: named.to_owned() });
        };
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        if bucket.is_empty() {
            return Err(usage(anyhow::anyhow!("`{named}` has no bucket: expected s3://BUCKET/PREFIX")));
        }
        Ok(Self {
            store: s3::open(bucket)?,
            root: prefix.trim_matches('/').to_owned(),
            named: named.to_owned(),
        })
    }

    /// For messages: a file in the folder of a snapshot.
    pub(super) fn shown(&self, name: &str, file: &str) -> String {
        format!("{}/{name}/{file}", self.named.trim_end_matches('/'))
    }

    fn path(&self, name: &str, file: &str) -> Path {
        Path::from_iter(self.root.split('/').chain([name, file]).filter(|part| !part.is_empty()))
    }

    /// Makes a local file or folder private.
    fn restrict(&self, name: &str, file: &str, mode: u32) {
        if !self.named.starts_with("s3://")
            && let Err(error) = std::fs::set_permissions(self.shown(name, file), Permissions::from_mode(mode))
        {
            // Some network file systems have no modes.
            tracing::warn!(%error, path = self.shown(name, file), "cannot restrict access to the snapshot");
        }
    }

    /// Reserves a name for a snapshot taken at this time. It sorts after those of earlier snapshots from the same second.
    pub(super) async fn reserve_name(&self, taken_at_ms: u64, cluster: &str) -> anyhow::Result<String> {
        let name_in = |ahead_ms| name_at(taken_at_ms.saturating_add(ahead_ms));
        let existing = match self.names().await {
            // Credentials may be write-only.
            Err(error) if error.is::<Denied>() => Vec::new(),
            listed => listed?,
        };
        let newest = existing.into_iter().rfind(|name| *name <= name_in(MAX_AHEAD_MS)).unwrap_or_default();
        let candidates: Vec<String> =
            (0..MAX_CLOCK_SKEW_MS).step_by(1_000).map(name_in).filter(|name| *name > newest).collect();
        for name in candidates {
            let (path, owner) = (self.path(&name, OWNER), Bytes::from(format!("{cluster}\n")));
            match self.store.put_opts(&path, owner.clone().into(), PutMode::Create.into()).await {
                Ok(_) => self.restrict(&name, OWNER, 0o600),
                Err(object_store::Error::AlreadyExists { .. } | object_store::Error::Precondition { .. }) => {
                    continue;
                }
                Err(error) if s3::is_unsupported(&error) => self.put(&name, OWNER, owner).await?,
                Err(error) => {
                    return Err(explain(error))
                        .with_context(|| format!("cannot write `{}`", self.shown(&name, OWNER)));
                }
            }
            self.restrict(&name, "", 0o700);
            return Ok(name);
        }
        bail!(
            "the snapshot name {} and those after it are already used in `{}`",
            name_at(taken_at_ms),
            self.named
        )
    }

    pub(super) async fn put(&self, name: &str, file: &str, bytes: Bytes) -> anyhow::Result<()> {
        let put = self.store.put(&self.path(name, file), bytes.into()).await;
        put.map_err(explain).with_context(|| format!("cannot write `{}`", self.shown(name, file)))?;
        self.restrict(name, file, 0o600);
        Ok(())
    }

    pub(super) async fn get(&self, name: &str, file: &str) -> anyhow::Result<Bytes> {
        let got = async { self.store.get(&self.path(name, file)).await?.bytes().await };
        got.await.map_err(explain).with_context(|| format!("cannot read `{}`", self.shown(name, file)))
    }

    async fn names(&self) -> anyhow::Result<Vec<String>> {
        let root = self.path("", "");
        let listed = self.store.list_with_delimiter(Some(&root)).await;
        let folders =
            listed.map_err(explain).with_context(|| format!("cannot list `{}`", self.named))?.common_prefixes;
        let mut names: Vec<String> = folders
            .iter()
            .filter_map(|folder| folder.filename())
            .filter(|name| is_name(name))
            .map(str::to_owned)
            .collect();
        names.sort_unstable();
        Ok(names)
    }

    /// All folders that are named as snapshots, the oldest first. An unreadable manifest affects only its own entry.
    pub async fn find(&self) -> anyhow::Result<Vec<Found>> {
        let names = self.names().await?;
        let mut found = Vec::with_capacity(names.len());
        for name in names {
            let manifest = self.manifest(&name).await.unwrap_or_else(|error| Some(Err(error)));
            found.push(Found { name, manifest });
        }
        order_by_entries(&mut found);
        Ok(found)
    }

    /// The names of the files in a folder.
    pub(super) async fn files(&self, folder: &str) -> anyhow::Result<BTreeSet<String>> {
        let listed = self.store.list_with_delimiter(Some(&self.path(folder, ""))).await;
        let listed =
            listed.map_err(explain).with_context(|| format!("cannot list `{}`", self.shown(folder, "")))?;
        Ok(listed.objects.iter().filter_map(|file| file.location.filename().map(str::to_owned)).collect())
    }

    async fn manifest(&self, name: &str) -> anyhow::Result<Option<anyhow::Result<Manifest>>> {
        let got = async { self.store.get(&self.path(name, MANIFEST)).await?.bytes().await };
        match got.await {
            Ok(text) => Ok(Some(Manifest::parse(&text).map_err(|error| {
                let problem =
                    if error.is::<UnknownFormat>() { "is from another release" } else { "is damaged" };
                error.context(format!("`{}` {problem}", self.shown(name, MANIFEST)))
            }))),
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            Err(error) => {
                Err(explain(error)).with_context(|| format!("cannot read `{}`", self.shown(name, MANIFEST)))
            }
        }
    }

    /// The snapshot of this name, or the newest one for `latest`.
    pub async fn choose(&self, name: &str) -> anyhow::Result<(String, Manifest)> {
        if name == LATEST {
            // The newest of each cluster, the newest first.
            let mut newest: Vec<(String, Manifest)> = Vec::new();
            for (name, manifest) in
                self.find().await?.into_iter().rev().filter_map(|found| Some((found.name, found.manifest?)))
            {
                let manifest = match manifest {
                    Ok(manifest) => manifest,
                    // Falling back silently would restore older data than the operator expects.
                    Err(error) if newest.is_empty() => {
                        return Err(error.context(
                            "the newest snapshot is unusable; name another one from `snapshot list`",
                        ));
                    }
                    Err(_) => continue,
                };
                if newest.iter().all(|(_, other)| other.cluster != manifest.cluster) {
                    newest.push((name, manifest));
                }
            }
            let names: Vec<&str> = newest.iter().map(|(name, _)| &name[..]).collect();
            ensure!(
                names.len() <= 1,
                "there are snapshots of {} clusters in `{}`; name one: the newest are {}",
                names.len(),
                self.named,
                names.join(", ")
            );
            return newest.pop().with_context(|| format!("there is no snapshot in `{}`", self.named));
        }
        ensure!(
            is_name(name),
            Usage(anyhow::anyhow!(
                "`{name}` is not a snapshot name; expected a name such as {}, or `latest`",
                name_at(0)
            ))
        );
        match self.manifest(name).await? {
            Some(manifest) => Ok((name.to_owned(), manifest?)),
            None => bail!(
                "there is no complete snapshot `{name}` in `{}`; see `dolomedes snapshot list`",
                self.named
            ),
        }
    }

    /// Whether `cluster` has reserved the folder. Other programs name their backups by time too.
    pub(super) async fn is_reserved_by(&self, name: &str, cluster: &str) -> bool {
        self.get(name, OWNER).await.is_ok_and(|owner| owner.trim_ascii_end() == cluster.as_bytes())
    }

    /// Deletes a snapshot, and leaves any other file in its folder. The manifest goes first, so that a partly deleted snapshot
    /// never looks complete, and the reservation last, so that it is still known as ours.
    pub(super) async fn remove(&self, name: &str) -> anyhow::Result<()> {
        let manifest = self.manifest(name).await?.transpose()?;
        let is_ours = |file: &str| match &manifest {
            Some(manifest) => manifest
                .groups
                .iter()
                .flat_map(|group| &group.files)
                .chain(&manifest.results)
                .any(|it| it.name == file),
            None => is_data_file(file) || file == super::results::INDEX,
        };
        let removed = async {
            self.delete(name, MANIFEST).await?;
            let mut files = self.store.list_with_delimiter(Some(&self.path(name, ""))).await?.objects;
            files.retain(|file| file.location.filename().is_some_and(is_ours));
            let files = futures_util::stream::iter(files).map(|file| Ok(file.location)).boxed();
            self.store.delete_stream(files).try_for_each(|_| std::future::ready(Ok(()))).await?;
            self.delete(name, OWNER).await
        };
        removed.await.with_context(|| format!("cannot remove `{}`", self.shown(name, "")))
    }

    pub(super) async fn delete(&self, name: &str, file: &str) -> object_store::Result<()> {
        match self.store.delete(&self.path(name, file)).await {
            Err(object_store::Error::NotFound { .. }) => Ok(()),
            deleted => deleted,
        }
    }
}

/// Rearranges the snapshots of each cluster among their places, by their [entries](Manifest::entries).
pub(super) fn order_by_entries(found: &mut [Found]) {
    let mut places = BTreeMap::<String, Vec<usize>>::new();
    for (place, found) in found.iter().enumerate() {
        if let Some(Ok(manifest)) = &found.manifest {
            places.entry(manifest.cluster.clone()).or_default().push(place);
        }
    }
    for places in places.into_values() {
        let mut own: Vec<Found> = places.iter().map(|place| std::mem::take(&mut found[*place])).collect();
        own.sort_by_key(|found| found.manifest.iter().flatten().next().map(Manifest::entries));
        for (place, snapshot) in places.into_iter().zip(own) {
            found[place] = snapshot;
        }
    }
}

/// `gGROUP-NUMBER`.
fn is_data_file(file: &str) -> bool {
    let numbers = file.strip_prefix('g').and_then(|rest| rest.split_once('-'));
    numbers.is_some_and(|(group, number)| group.parse::<u32>().is_ok() && number.parse::<u32>().is_ok())
}
