//! `--sink postgres://…`: one table of current items for each rule, and one of page records. A batch is committed together with
//! its offset, so a repeated one is recognized.
//!
//! Only a batch that the sink has attempted before is skipped as a repeat, because a restored crawler reuses sequence
//! numbers.

mod claims;
mod connect;
mod copy;
mod digest;
mod heal;
mod history;
mod proof;
mod retention;
mod rows;
mod server;
mod session;
mod sharing;
mod sql;
mod tls;
pub(in crate::sink) mod variables;

use std::{sync::Arc, time::Duration};

use anyhow::Context as _;
use async_trait::async_trait;

use self::{
    server::{PASSWORD, Security, Server},
    session::{Past, Session},
};
use super::Kind;
use crate::sink::{
    Standalone,
    heal::{Repairs, Truth},
    pipeline::{
        batch::{Batch, Rejection, Stream},
        destination::{Claim, Columns, Destination, Input, Location, Target, Waking},
        offset::Offset,
    },
    settings::remote::Address,
    table::Schema,
};

const BATCH_TIMEOUT: Duration = Duration::from_secs(600);

pub(super) const KIND: Kind = Kind {
    names: &["postgres://", "postgresql://"],
    form: "postgres://HOST/DATABASE",
    directory: None,
    batch_bytes: 8 << 20,
    interval: Duration::from_secs(1),
    parse: |text, parameters, _| Ok(Arc::new(Server::parse(text, parameters)?)),
};

#[async_trait]
impl Target for Server {
    fn name(&self) -> String {
        format!("postgres://{}/{}{}", self.authority(), self.tables(), self.schema_note())
    }

    fn identity(&self) -> String {
        format!("postgres/{}", self.tables())
    }

    fn location(&self) -> Location {
        Location::Remote
    }

    fn address(&self) -> Option<Address> {
        Some(Address {
            server: format!("postgres://{}", self.authority()),
            query: if self.security == Security::Verified || self.is_local() {
                ""
            } else {
                "?sslmode=disable"
            },
            user: Some(self.user.clone()),
            path: vec![self.database.clone()],
            credentials: self
                .uses_files()
                .then_some(crate::sink::settings::remote::FILES)
                .or(PASSWORD.variable(self.password.as_deref())),
        })
    }

    fn input(&self) -> Input {
        Input { records: false, columns: Some(Columns::Current), warc: false }
    }

    fn open(&self, stream: &Stream, offset: &Offset, ca: &[u8]) -> anyhow::Result<Box<dyn Destination>> {
        Ok(Box::new(Postgres {
            server: self.clone(),
            ca: ca.to_vec(),
            stream: stream.clone(),
            session: None,
            attempted: offset.state.begun,
        }))
    }

    async fn check(&self, schemas: &[Schema], ca: &[u8], _: &Waking) -> anyhow::Result<()> {
        let session = Session::open(self, ca).await?;
        for schema in schemas {
            session.check(schema.clone().current()).await?;
        }
        if self.keeps_history {
            history::prepare(&session).await?;
        }
        Ok(())
    }

    async fn claim(
        &self,
        schemas: &[Schema],
        ca: &[u8],
        crawl: &Standalone,
        own_job: Option<&str>,
    ) -> anyhow::Result<Option<Claim>> {
        let session = Session::open(self, ca).await?;
        heal::in_time(sharing::claim(&session, schemas, crawl, own_job)).await.map(Some)
    }

    async fn heal(&self, truth: &Truth<'_>, ca: &[u8]) -> anyhow::Result<Vec<Repairs>> {
        let session = Session::open(self, ca).await?;
        let repairs = heal::run(&session, truth).await?;
        if self.keeps_history {
            history::append(&session, truth).await?;
        }
        Ok(repairs)
    }

    async fn prune(
        &self,
        stream: i64,
        job: Option<&str>,
        cutoff_ms: u64,
        ca: &[u8],
    ) -> anyhow::Result<Option<u64>> {
        let session = Session::open(self, ca).await?;
        heal::in_time(retention::prune(&session, stream, job, cutoff_ms)).await.map(Some)
    }

    fn with_table_prefix(&self, prefix: &str) -> Option<Arc<dyn Target>> {
        Some(Arc::new(Self { prefix: self.prefix.clone() + prefix, ..self.clone() }))
    }
}

struct Postgres {
    server: Server,
    ca: Vec<u8>,
    stream: Stream,
    /// Present only if the last batch succeeded.
    session: Option<Session>,
    /// The end of the last batch that may have been committed.
    attempted: u64,
}

#[async_trait]
impl Destination for Postgres {
    async fn write(&mut self, batch: &Batch, offset: &mut Offset) -> anyhow::Result<Vec<Rejection>> {
        let write = async {
            // The server may have closed it between two rounds.
            let open = self.session.take().filter(|session| !session.is_closed());
            let session = match open {
                Some(session) => session,
                None => Session::open(&self.server, &self.ca).await?,
            };
            let is_repeat = std::mem::replace(&mut self.attempted, *batch.range.end()) == *batch.range.end();
            let rejected = session
                .write(batch, &self.stream, Past { is_repeat, has_pages: offset.state.has_pages })
                .await?;
            offset.state.has_pages |= batch.tables.iter().any(|table| table.schema.rule.is_none());
            self.session = Some(session);
            Ok(rejected.into_iter().map(|(line, reason)| Rejection { line: line.into(), reason }).collect())
        };
        tokio::time::timeout(BATCH_TIMEOUT, write)
            .await
            .with_context(|| format!("a batch took over {BATCH_TIMEOUT:?}"))?
    }
}
