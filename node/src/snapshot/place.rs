//! Where snapshots are kept: a directory, or a bucket that speaks S3. Both look the same from outside.

use std::{sync::Arc, time::Duration};

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _};
use object_store::{
    ObjectStore, ObjectStoreExt as _, PutMode, RetryConfig, aws::AmazonS3Builder, local::LocalFileSystem,
    path::Path,
};

use super::manifest::{Manifest, UnknownFormat, is_name, name_at};
use crate::config::Usage;

pub(super) const MANIFEST: &str = "MANIFEST";
/// Made first, by one cluster only, and holds its id.
const OWNER: &str = "CLUSTER";
/// Snapshots of one second, by as many clusters.
const MOST_AT_ONCE: u64 = 60;
/// How long a bucket that does not answer is asked again for the same thing.
const RETRY: Duration = Duration::from_secs(30);
/// Stands for the newest snapshot.
const LATEST: &str = "latest";

/// See the module. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Place {
    store: Arc<dyn ObjectStore>,
    /// Below which folder of the store.
    root: String,
    /// As the user named it.
    named: String,
}

/// A folder with the name of a snapshot.
pub(crate) struct Found {
    pub(crate) name: String,
    /// `None`: it has no manifest, so it is being written, or never was to its end.
    pub(crate) manifest: Option<anyhow::Result<Manifest>>,
}

impl Place {
    /// The place that `named` names: a directory, or `s3://BUCKET/PREFIX`. What else a bucket needs is in the environment,
    /// under the names that other tools use (`AWS_…`).
    pub(crate) fn open(named: &str, create: bool) -> anyhow::Result<Self> {
        let usage = |error: anyhow::Error| anyhow::Error::new(Usage(error));
        let Some(rest) = named.strip_prefix("s3://") else {
            if named.contains("://") {
                return Err(usage(anyhow::anyhow!("`{named}`: expected a directory or s3://BUCKET/PREFIX")));
            }
            if create {
                std::fs::create_dir_all(named).with_context(|| format!("cannot create `{named}`"))?;
            }
            let store =
                LocalFileSystem::new_with_prefix(named).with_context(|| format!("cannot open `{named}`"))?;
            let store = store.with_fsync(true).with_automatic_cleanup(true);
            return Ok(Self { store: Arc::new(store), root: String::new(), named: named.to_owned() });
        };
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        if bucket.is_empty() {
            return Err(usage(anyhow::anyhow!("`{named}` names no bucket: expected s3://BUCKET/PREFIX")));
        }
        // The one that everything else here uses; that somebody has installed it already is as good.
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let endpoint =
            ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"].into_iter().find_map(|name| std::env::var(name).ok());
        let mut builder = AmazonS3Builder::from_env()
            .with_bucket_name(bucket)
            .with_retry(RetryConfig { retry_timeout: RETRY, ..RetryConfig::default() });
        if endpoint.is_some_and(|endpoint| endpoint.starts_with("http://")) {
            // Whoever names such an endpoint wants it.
            builder = builder.with_allow_http(true);
        }
        let store = builder.build().with_context(|| format!("`{named}` cannot be used"))?;
        Ok(Self {
            store: Arc::new(store),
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

    /// Takes the name of a snapshot that was taken then, or the next one that is free: other clusters may use the same place.
    pub(super) async fn take_name(&self, taken_at_ms: u64, cluster: &str) -> anyhow::Result<String> {
        for second in 0..MOST_AT_ONCE {
            let name = name_at(taken_at_ms.saturating_add(1_000 * second));
            let (path, owner) = (self.path(&name, OWNER), Bytes::from(format!("{cluster}\n")));
            match self.store.put_opts(&path, owner.clone().into(), PutMode::Create.into()).await {
                Ok(_) => return Ok(name),
                Err(object_store::Error::AlreadyExists { .. } | object_store::Error::Precondition { .. }) => {
                }
                // A store without the means to tell who was first.
                Err(
                    object_store::Error::NotImplemented { .. } | object_store::Error::NotSupported { .. },
                ) => {
                    self.put(&name, OWNER, owner).await?;
                    return Ok(name);
                }
                Err(error) => {
                    return Err(error)
                        .with_context(|| format!("cannot write `{}`", self.shown(&name, OWNER)));
                }
            }
        }
        bail!("the names from {} on are taken in `{}`", name_at(taken_at_ms), self.named)
    }

    pub(super) async fn put(&self, name: &str, file: &str, bytes: Bytes) -> anyhow::Result<()> {
        let put = self.store.put(&self.path(name, file), bytes.into()).await;
        put.with_context(|| format!("cannot write `{}`", self.shown(name, file))).map(drop)
    }

    pub(super) async fn get(&self, name: &str, file: &str) -> anyhow::Result<Bytes> {
        let got = async { self.store.get(&self.path(name, file)).await?.bytes().await };
        got.await.with_context(|| format!("cannot read `{}`", self.shown(name, file)))
    }

    /// All folders that are named as snapshots, the oldest first.
    pub(crate) async fn find(&self) -> anyhow::Result<Vec<Found>> {
        let root = self.path("", "");
        let listed = self.store.list_with_delimiter(Some(&root)).await;
        let folders = listed.with_context(|| format!("cannot list `{}`", self.named))?.common_prefixes;
        let mut names: Vec<String> = folders
            .iter()
            .filter_map(|folder| folder.filename())
            .filter(|name| is_name(name))
            .map(str::to_owned)
            .collect();
        names.sort_unstable();
        let mut found = Vec::with_capacity(names.len());
        for name in names {
            let manifest = self.manifest(&name).await?;
            found.push(Found { name, manifest });
        }
        Ok(found)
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
            Err(error) => Err(error).with_context(|| format!("cannot read `{}`", self.shown(name, MANIFEST))),
        }
    }

    /// The snapshot of this name, or the newest one for `latest`.
    pub(crate) async fn choose(&self, name: &str) -> anyhow::Result<(String, Manifest)> {
        if name == LATEST {
            // The newest of each cluster, the newest first.
            let mut newest: Vec<(String, Manifest)> = Vec::new();
            for (name, manifest) in
                self.find().await?.into_iter().rev().filter_map(|found| Some((found.name, found.manifest?)))
            {
                let manifest = manifest?;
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
                "`{name}` is no snapshot's name, as in {}; `latest` is the newest",
                name_at(0)
            ))
        );
        match self.manifest(name).await? {
            Some(manifest) => Ok((name.to_owned(), manifest?)),
            None => bail!("there is no whole snapshot `{name}` in `{}`", self.named),
        }
    }

    /// Removes a snapshot, its manifest first, so that nobody takes what is left for whole.
    pub(super) async fn remove(&self, name: &str) -> anyhow::Result<()> {
        let removed = async {
            match self.store.delete(&self.path(name, MANIFEST)).await {
                Err(object_store::Error::NotFound { .. }) => {}
                deleted => deleted?,
            }
            let files = self.store.list(Some(&self.path(name, ""))).map_ok(|file| file.location).boxed();
            self.store.delete_stream(files).try_for_each(|_| std::future::ready(Ok(()))).await
        };
        removed.await.with_context(|| format!("cannot remove `{}`", self.shown(name, "")))
    }
}
