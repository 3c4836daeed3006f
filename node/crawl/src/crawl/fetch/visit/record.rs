//! Builds the output record of a visit, and the raw exchange for WARC files.

use std::borrow::Cow;

use bytes::Bytes;
use dolomedes_netproto::fetch::{Cut, FetchFailure, Fetched};
use dolomedes_options::clock::rfc3339_ms;
use dolomedes_raft::command::Outcome;
use dolomedes_sink::record::{
    Exchange, OptionalKeys, PageRecord, StoredFile, Timings, Truncated, UrlOutcome, millis,
};
use dolomedes_sink::totals::Class;
use http::Version;

use super::{Visited, Visitor, changes::Tracking, masking, rendering::Rendered};
use crate::{
    crawl::{
        ErrorCode, commit::finisher::Recorded, parse::skips::Skips, recrawl::Revisit,
        schedule::scheduler::LeasedTask,
    },
    observe,
};

/// A URL's record, and what was extracted for it, before they are serialised.
pub(super) struct Draft {
    pub page: PageRecord,
    pub optional: OptionalKeys,
    pub tracking: Tracking,
    pub items: Bytes,
    pub skips: Skips,
    /// A download that needed no request.
    pub file: Option<Box<StoredFile>>,
    pub rendered: Option<Box<Rendered>>,
}

impl Visitor {
    pub(super) fn blank_record(&self, work: &LeasedTask, revisit: Revisit) -> Draft {
        let request = revisit.request.as_ref().map(|request| Box::new(request.record()));
        let (task, tracking) = (&work.task, self.tracking(work, revisit));
        let page = PageRecord {
            url: task.url.clone(),
            attempt: work.failures.saturating_add(1),
            depth: task.depth,
            hops: u32::try_from(task.via.len()).unwrap_or(u32::MAX),
            referrer: task.referrer_url().map(str::to_owned),
            fetched_at: rfc3339_ms(self.clock.now_ms()),
            job: self.job.clone(),
            trace_id: format!("{:032x}", tracking.identity),
            ..PageRecord::default()
        };
        let optional = OptionalKeys {
            content: self.extractor.adds_content().then_some(None),
            metadata: self.extractor.metadata.then(Default::default),
            request,
            ..OptionalKeys::default()
        };
        Draft {
            page,
            optional,
            tracking,
            items: Bytes::new(),
            skips: Skips::default(),
            file: None,
            rendered: None,
        }
    }

    /// Ends a visit that only read the links of a page again, because a shorter path to it was found. It has a record already.
    pub(super) fn unrecorded(&self, work: &LeasedTask, error: Option<ErrorCode>) -> Visited {
        if let Some(error) = error {
            self.watch.stats.error("links_unread");
            let text = format!(
                "cannot read the links of {} again after a shorter path to it was found ({}), so pages within --max-depth \
                 may be missing; a refresh adds them",
                work.task.url,
                error.text()
            );
            self.watch.warn("the depth limit", &self.job, self.clock.now_ms(), text);
        }
        let outcome = Outcome::Done { units: 0, bytes: 0 };
        Visited {
            outcome,
            outlinks: Vec::new(),
            record: None,
            extras: None,
            host: None,
            yields_host: false,
            feedback: None,
            gone: None,
        }
    }

    pub(super) fn recorded(
        &self,
        work: &LeasedTask,
        mut record: Draft,
        response: Option<Fetched>,
        outcome: UrlOutcome,
        error: Option<ErrorCode>,
        mut result: Outcome,
    ) -> Visited {
        // The end of a redirect is no failure.
        let class =
            if error == Some(ErrorCode::Unlinked) { Class::Redirect } else { outcome.class(error.is_some()) };
        record.page.outcome = outcome.as_str().into();
        record.page.error = error.map(ErrorCode::text);
        observe::recorded(&record.page);
        let _room = response.as_ref().and_then(|response| response.room.clone());
        let (file, next_file) = self.settle_download(work, &mut record, response.as_ref(), &mut result);
        let mut rendered = record.rendered.take();
        let digest = rendered.as_ref().and_then(|it| it.fetched_digest());
        let response = rendered.as_mut().and_then(|it| it.fetched.take()).or(response);
        let exchange = response.and_then(|response| self.exchange(work, &record, response, digest));
        let mut extras = self.track(work, &mut record, exchange.as_ref());
        let Skips { counts, lines, is_cut, actions } = std::mem::take(&mut record.skips);
        for (pattern, count) in actions {
            self.watch.stats.count_actions(pattern, count);
        }
        if let Some(extras) = &mut extras {
            (extras.skipped, extras.file) = (lines.into(), file);
            if let Some(rendered) = rendered {
                (extras.file, extras.rendering) = (rendered.screenshot, rendered.archived);
            }
        }
        record
            .page
            .notes
            .extend(is_cut.then(|| "its skipped links exceed 16 MiB; the rest are only counted".into()));
        self.watch.stats.count_skips(&counts);
        record.optional.skips = counts;
        let outlinks = self.next_legacy_visit(work, &mut record).into_iter().chain(next_file).collect();
        self.watch.activity().record(&record.page, &record.items);
        let line = match record.page.to_line_with(&record.optional) {
            Ok(line) => line,
            Err(reason) => {
                tracing::error!(url = record.page.url, %reason, "cannot serialize a record as JSON");
                let reduced = PageRecord {
                    url: record.page.url.clone(),
                    outcome: UrlOutcome::Failed.as_str().into(),
                    ..PageRecord::default()
                };
                reduced.to_line().unwrap_or_default()
            }
        };
        let (trace_id, gone) = (record.tracking.identity, record.tracking.gone);
        let recorded =
            Recorded { trace_id, class, line: Bytes::from(line), items: record.items, exchange, _room };
        Visited {
            outcome: result,
            outlinks,
            record: Some(recorded),
            extras,
            host: None,
            yields_host: false,
            feedback: None,
            gone,
        }
    }

    /// The page's exchange for the WARC sink, if it was kept. `digest` is that of its body, unless the record has that.
    fn exchange(
        &self,
        work: &LeasedTask,
        draft: &Draft,
        response: Fetched,
        digest: Option<String>,
    ) -> Option<Exchange> {
        response.wire.as_ref()?;
        let url = draft.tracking.written().unwrap_or(&work.url);
        let body = draft.tracking.request().body.as_deref().unwrap_or_default();
        Some(Exchange {
            decoded_digest: digest.or_else(|| draft.page.digest.clone()),
            via: draft.page.referrer.clone(),
            depth: work.task.depth,
            ..self.archive(
                response,
                &url[..url::Position::AfterQuery],
                body.as_bytes(),
                self.clock.now_ms(),
            )?
        })
    }

    /// The exchange that ended at `ended_ms`, if its bytes were kept.
    pub(super) fn archive(
        &self,
        response: Fetched,
        url: &str,
        request_body: &[u8],
        ended_ms: u64,
    ) -> Option<Exchange> {
        let protocol = response.protocol().to_owned();
        let tls = response.tls.as_ref().and_then(|tls| tls.version).and_then(|version| match version {
            "TLSv1.2" => Some("tls/1.2".to_owned()),
            "TLSv1.3" => Some("tls/1.3".to_owned()),
            _ => None,
        });
        let took_ms = u64::try_from(response.timings.total.as_millis()).unwrap_or(0);
        Some(Exchange {
            url: url.to_owned(),
            fetched_at_ms: ended_ms.saturating_sub(took_ms),
            took_ms,
            remote_ip: response.remote_addr.map(|address| address.ip()),
            protocols: std::iter::once(protocol).chain(tls).collect(),
            request_head: masking::request(response.request_head?, request_body),
            response_head: match response.response_head? {
                head if self.requester.has_credentials() => masking::response_head(&head),
                head => head,
            },
            body: response.wire?,
            truncated: response.truncated.map(|cut| match cut {
                Cut::WireSize | Cut::DecodedSize | Cut::Ratio => Truncated::Length,
                Cut::Incomplete => Truncated::Disconnect,
                _ => Truncated::Unspecified,
            }),
            decoded_digest: None,
            via: None,
            depth: 0,
        })
    }
}

/// Copies the exchange's status, sizes and timings into the record.
pub(super) fn describe(record: &mut PageRecord, exchange: &Result<Fetched, FetchFailure>) {
    let timings = match exchange {
        Ok(response) => {
            record.status = Some(response.status.as_u16());
            record.protocol = Some(Cow::Borrowed(match response.version {
                Version::HTTP_3 => "HTTP/3",
                Version::HTTP_2 => "HTTP/2",
                Version::HTTP_10 => "HTTP/1.0",
                _ => "HTTP/1.1",
            }));
            record.bytes_wire = response.wire_bytes;
            record.bytes_decoded = response.decoded_bytes;
            record.truncated = response.truncated.is_some();
            record.cap = response.truncated.map(|cut| cut.as_str().into());
            record.remote_addr = response.remote_addr.map(|address| address.to_string());
            &response.timings
        }
        Err(failure) => &failure.timings,
    };
    record.timings = Timings {
        dns: timings.dns.map(millis),
        connect: timings.connect.map(millis),
        tls: timings.tls.map(millis),
        first_byte: timings.first_byte.map(millis),
        total: Some(millis(timings.total)),
    };
}
