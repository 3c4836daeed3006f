//! `--sink s3://…`: each batch as a few objects. A repeated batch overwrites them with the same records.

#![expect(clippy::disallowed_methods, reason = "objects named by the stream's id or their content")]

use std::{
    io::{Read, Seek as _},
    sync::Arc,
    time::Duration,
};

use anyhow::{Context as _, anyhow, ensure};
use async_trait::async_trait;
use dolomedes_options::JobOptions;
use futures_util::{StreamExt as _, TryStreamExt as _};
use object_store::{Error, ObjectStore, ObjectStoreExt as _, path::Path};

use super::{Kind, parquet};
use crate::sink::{
    Catalog,
    pipeline::{
        batch::{Batch, Rejection, Stream},
        destination::{Columns, Destination, Input, Location, Target, Unreachable, Waking},
        offset::Offset,
    },
    settings::{remote::Address, spec::Parameters},
    table::Schema,
    warc,
};
use crate::{
    record::{Payload, StoredFile, read_block},
    s3::SOURCES,
};

const PARALLEL_FILES: usize = 8;
/// The size of a part of a large object, and the most parts that S3 takes.
const MIN_PART_BYTES: u64 = 8 << 20;
const MAX_PARTS: u64 = 10_000;
const PROBE: &str = ".dolomedes-check";

pub(super) const KIND: Kind = Kind {
    names: &["s3://"],
    form: "s3://BUCKET/PREFIX",
    directory: None,
    batch_bytes: 32 << 20,
    interval: Duration::from_secs(60),
    parse: |text, parameters, options| Ok(Arc::new(Bucket::parse(text, parameters, options)?)),
};

#[derive(Clone, Debug)]
struct Bucket {
    /// `s3://BUCKET/PREFIX`.
    url: String,
    name: String,
    prefix: Path,
    jsonl: bool,
    parquet: bool,
    warc: bool,
}

impl Bucket {
    fn parse(text: &str, parameters: &mut Parameters, options: &JobOptions) -> anyhow::Result<Self> {
        let url = text.trim_end_matches('/').to_owned();
        let path = text.trim_prefix("s3://");
        let (name, prefix) = path.split_once('/').unwrap_or((path, ""));
        ensure!(
            !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c)),
            "expected s3://BUCKET/PREFIX; the endpoint and keys come from the AWS_* environment variables"
        );
        let mut formats = [true, options.sink.iter().any(|sink| sink.starts_with("parquet")), options.warc];
        if let Some(list) = parameters.take("format") {
            const KNOWN: [&str; 3] = ["jsonl", "parquet", "warc"];
            let listed: Vec<&str> = list.split(',').collect();
            ensure!(
                listed.iter().all(|format| KNOWN.contains(format))
                    && listed.iter().any(|format| *format != "warc"),
                "`format` must list jsonl, parquet or both, and may add warc"
            );
            formats = KNOWN.map(|format| listed.contains(&format));
        }
        let [jsonl, parquet, warc] = formats;
        ensure!(options.warc || !warc, "`format` lists warc; add --warc");
        let prefix = Path::parse(prefix).context("invalid prefix")?;
        Ok(Self { url, name: name.to_owned(), prefix, jsonl, parquet, warc })
    }
}

#[async_trait]
impl Target for Bucket {
    fn name(&self) -> String {
        self.url.clone()
    }

    fn location(&self) -> Location {
        Location::Remote
    }

    fn address(&self) -> Option<Address> {
        Some(Address {
            query: "",
            server: format!("s3://{}", self.name),
            user: None,
            path: self.prefix.parts().map(|part| part.as_ref().to_owned()).collect(),
            credentials: Some("AWS credentials"),
        })
    }

    fn input(&self) -> Input {
        Input { records: true, columns: self.parquet.then_some(Columns::Typed), warc: self.warc }
    }

    fn open(&self, stream: &Stream, _: &Offset, _: &[u8]) -> anyhow::Result<Box<dyn Destination>> {
        Ok(Box::new(Uploads { s3: S3::open(self)?, catalog: stream.catalog.clone() }))
    }

    async fn check(&self, _: &[Schema], _: &[u8], _: &Waking) -> anyhow::Result<()> {
        let s3 = S3::open(self)?;
        s3.put(PROBE, b"Dolomedes checks that it can write here.\n".to_vec()).await?;
        // Delivery does not need the permission to delete.
        let _ = s3.store.delete(&s3.path(PROBE)?).await;
        Ok(())
    }
}

struct S3 {
    store: Arc<dyn ObjectStore>,
    bucket: Bucket,
}

impl S3 {
    fn open(bucket: &Bucket) -> anyhow::Result<Self> {
        Ok(Self { store: crate::s3::open(&bucket.name)?, bucket: bucket.clone() })
    }

    fn path(&self, name: &str) -> anyhow::Result<Path> {
        Ok(Path::parse(format!("{}/{name}", self.bucket.prefix))?)
    }

    /// Uploads an object unless it is empty.
    async fn put(&self, name: &str, bytes: Vec<u8>) -> anyhow::Result<()> {
        if bytes.is_empty() {
            return Ok(());
        }
        self.put_all(name, bytes.into()).await
    }

    async fn put_all(&self, name: &str, bytes: bytes::Bytes) -> anyhow::Result<()> {
        self.store.put(&self.path(name)?, bytes.into()).await.map(drop).map_err(|error| self.explain(error))
    }

    /// Uploads the `length` bytes of `input`, of which only a part is in memory at a time.
    async fn put_in_parts(&self, name: &str, mut input: impl Read + Send, length: u64) -> anyhow::Result<()> {
        let size = usize::try_from(length.div_ceil(MAX_PARTS).max(MIN_PART_BYTES))?;
        let failed = |error| self.explain(error);
        let mut upload = self.store.put_multipart(&self.path(name)?).await.map_err(failed)?;
        let sent = async {
            loop {
                let part = read_block(&mut input, size)?;
                if part.is_empty() {
                    return upload.complete().await.map(drop).map_err(failed);
                }
                upload.put_part(part.into()).await.map_err(failed)?;
            }
        };
        let result = sent.await;
        if result.is_err() {
            // A lifecycle rule of the bucket removes what this cannot.
            let _ = upload.abort().await;
        }
        result
    }

    async fn put_archive(&self, batch: &Batch) -> anyhow::Result<()> {
        let file_name = format!("{}.warc.gz", batch.name);
        let name = format!("warc/{file_name}");
        let attachment = batch.records.iter().find_map(|record| record.attachment.as_ref());
        let index;
        if let Some(spool) = attachment.and_then(|attachment| attachment.path.parent()) {
            let mut file = tempfile::tempfile_in(spool).context("cannot create a temporary file")?;
            index = warc::whole::encode(&file_name, &batch.records, &mut file)?;
            let length = file.stream_position()?;
            file.rewind()?;
            self.put_in_parts(&name, file, length).await?;
        } else {
            let mut archive = Vec::new();
            index = warc::whole::encode(&file_name, &batch.records, &mut archive)?;
            self.put(&name, archive).await?;
        }
        self.put(&format!("warc/{}.cdxj", batch.name), index).await
    }

    fn explain(&self, error: Error) -> anyhow::Error {
        let answer = Answer::of(&error.to_string());
        let remedy = match error {
            _ if answer.as_ref().is_some_and(|it| it.code == "RequestTimeTooSkewed") => {
                "correct this machine's clock".to_owned()
            }
            Error::NotFound { .. } => format!("the bucket `{}` does not exist; create it", self.bucket.name),
            Error::PermissionDenied { .. } | Error::Unauthenticated { .. } => {
                format!(
                    "access is denied; check the permission s3:PutObject and the AWS credentials ({SOURCES})"
                )
            }
            _ if answer.as_ref().is_some_and(|it| it.is_refusal) => {
                "check the bucket's settings and the AWS_* variables".to_owned()
            }
            other => return anyhow!("{other}").context(Unreachable),
        };
        match answer {
            Some(Answer { code, message, .. }) => anyhow!("the store answered {code}{message}: {remedy}"),
            None => anyhow!(remedy),
        }
    }
}

/// An error response, which `object_store` passes on only as text. Its other elements may quote credentials.
struct Answer {
    code: String,
    /// In brackets, or empty.
    message: String,
    /// Whether a retry is pointless.
    is_refusal: bool,
}

impl Answer {
    fn of(error: &str) -> Option<Self> {
        let element = |name: &str| error.split_once(&format!("<{name}>"))?.1.split('<').next();
        let code = element("Code")?.to_owned();
        let message = element("Message").map_or_default(|text| format!(" ({text})"));
        let may_pass =
            ["status code: 5", "status code: 429", "RequestTimeout"].iter().any(|text| error.contains(text));
        Some(Self { code, message, is_refusal: !may_pass })
    }
}

struct Uploads {
    s3: S3,
    catalog: Catalog,
}

#[async_trait]
impl Destination for Uploads {
    async fn write(&mut self, batch: &Batch, _: &mut Offset) -> anyhow::Result<Vec<Rejection>> {
        let (s3, name) = (&self.s3, &batch.name);
        // First, so that no item names a file that is not there.
        let mut files = Vec::new();
        for record in &batch.records {
            let Some(file) = &record.file else { continue };
            match record.attachment.as_ref().map(Payload::Attached) {
                Some(content) => s3.put_in_parts(&file.path, content.reader()?, content.len()).await?,
                None => files.push(file.clone()),
            }
        }
        let files = futures_util::stream::iter(files);
        let upload = |file: StoredFile| async move { s3.put_all(&file.path, file.bytes).await };
        files.map(Ok).try_for_each_concurrent(PARALLEL_FILES, upload).await?;
        if s3.bucket.jsonl {
            let (mut pages, mut items) = (Vec::new(), Vec::new());
            for record in &batch.records {
                if let Some(page) = &record.page {
                    pages.extend_from_slice(page);
                    pages.push(b'\n');
                }
                items.extend_from_slice(&record.items);
            }
            s3.put(&format!("jsonl/pages/{name}.jsonl"), pages).await?;
            s3.put(&format!("jsonl/items/{name}.jsonl"), items).await?;
        }
        for table in &batch.tables {
            s3.put(&parquet::file_name(batch, table), parquet::encode(table, &self.catalog)?).await?;
        }
        if s3.bucket.warc {
            s3.put_archive(batch).await?;
        }
        Ok(Vec::new())
    }
}
