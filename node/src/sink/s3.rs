//! `--sink s3://…`: each batch as a few objects. A repeated batch overwrites them with the same records.

use std::sync::Arc;

use anyhow::anyhow;
use object_store::{Error, ObjectStore, ObjectStoreExt as _, path::Path};

use super::{
    batch::{Batch, Rejection},
    destination::{Destination, Unreachable},
    offset::Offset,
    parquet,
    spec::Bucket,
    warc,
};

const PROBE: &str = ".dolomedes-check";

pub(super) struct S3 {
    store: Arc<dyn ObjectStore>,
    bucket: Bucket,
}

impl S3 {
    pub(super) fn open(bucket: &Bucket) -> anyhow::Result<Self> {
        Ok(Self { store: crate::s3::open(&bucket.name)?, bucket: bucket.clone() })
    }

    pub(super) async fn check(&self) -> anyhow::Result<()> {
        self.put(PROBE, b"Dolomedes checks that it can write here.\n".to_vec()).await?;
        // Delivery does not need the permission to delete.
        let _ = self.store.delete(&self.path(PROBE)?).await;
        Ok(())
    }

    fn path(&self, name: &str) -> anyhow::Result<Path> {
        Ok(Path::parse(format!("{}/{name}", self.bucket.prefix))?)
    }

    /// Uploads an object unless it is empty.
    async fn put(&self, name: &str, bytes: Vec<u8>) -> anyhow::Result<()> {
        if bytes.is_empty() {
            return Ok(());
        }
        self.store.put(&self.path(name)?, bytes.into()).await.map(drop).map_err(|error| match error {
            Error::NotFound { .. } => anyhow!("the bucket `{}` does not exist; create it", self.bucket.name),
            Error::PermissionDenied { .. } | Error::Unauthenticated { .. } => {
                anyhow!("access is denied; check the AWS credentials and the permission s3:PutObject")
            }
            other => anyhow!("{other}").context(Unreachable),
        })
    }
}

#[tonic::async_trait]
impl Destination for S3 {
    async fn write(&mut self, batch: &Batch, _: &mut Offset) -> anyhow::Result<Vec<Rejection>> {
        let name = &batch.name;
        if self.bucket.jsonl {
            let (mut pages, mut items) = (Vec::new(), Vec::new());
            for record in &batch.records {
                if let Some(page) = &record.page {
                    pages.extend_from_slice(page);
                    pages.push(b'\n');
                }
                items.extend_from_slice(&record.items);
            }
            self.put(&format!("jsonl/pages/{name}.jsonl"), pages).await?;
            self.put(&format!("jsonl/items/{name}.jsonl"), items).await?;
        }
        for table in &batch.tables {
            self.put(&parquet::file_name(batch, table), parquet::encode(table)?).await?;
        }
        if self.bucket.warc {
            let (archive, index) = warc::whole::encode(&format!("{name}.warc.gz"), &batch.records)?;
            self.put(&format!("warc/{name}.warc.gz"), archive).await?;
            self.put(&format!("warc/{name}.cdxj"), index).await?;
        }
        Ok(Vec::new())
    }
}
