//! Decides which bodies of a crawl go to disk, and joins them to their records.

use std::{io, path::Path, sync::Arc};

use dolomedes_fetch::{Fetched, OVERFLOW_BYTES};
use dolomedes_sink::record::Extras;

use crate::{
    config::{CrawlConfig, Preset},
    model::{
        large_body::{Reads, StreamedBody, Streaming},
        task::TaskKind,
    },
    stages::{Draft, s1_plan::Plan, s2_send::archive, s5_extract::extractor::Extractor},
};

/// A larger body in memory is archived from a file too, because a spool record is limited to 512 MiB.
const MAX_INLINE_BYTES: usize = 128 << 20;
/// `download` has a high limit for the sake of files. A page is held in memory several times over, so it gets this share of the
/// limit, but at least [`MIN_PAGE_BYTES`].
const PAGE_SHARE: u64 = 16;
const MIN_PAGE_BYTES: u64 = 64 << 20;

pub(crate) struct LargeBodies {
    spool: Arc<Path>,
    are_all_stored: bool,
    /// Whether middleware may read any body.
    are_all_read: bool,
    /// Whether it is enough to know that a file exists.
    are_cut: bool,
    max_held_bytes: u64,
}

impl LargeBodies {
    /// `None` if no body can be that large.
    pub(crate) fn new(config: &CrawlConfig, spool: &Path) -> Option<Self> {
        let are_cut = config.run.reach.preset == Some(Preset::Check);
        let is_download = matches!(config.run.reach.preset, Some(Preset::Copy | Preset::Files(_)));
        let max_page_bytes = MIN_PAGE_BYTES.max(config.network.max_body / PAGE_SHARE);
        (are_cut || config.network.max_body > OVERFLOW_BYTES).then(|| Self {
            are_cut,
            spool: spool.into(),
            max_held_bytes: if is_download { max_page_bytes } else { u64::MAX },
            are_all_stored: config.job.warc || is_download,
            are_all_read: config.network.middleware.has_custom_steps,
        })
    }

    pub(crate) fn streaming(&self, plan: &Plan<'_>, extractor: &Extractor) -> Option<Streaming> {
        if self.are_all_read || plan.work.task.kind != TaskKind::Page {
            return None;
        }
        let is_download = plan.request().download.is_some();
        if !is_download
            && extractor.current().is_some_and(|it| it.rules.reads_any_body(&plan.work.url, plan.request()))
        {
            return None;
        }
        let reads = if is_download {
            Reads::Nothing
        } else if extractor.may_read(plan) {
            Reads::Content
        } else {
            Reads::Links
        };
        Some(Streaming {
            spool: self.spool.clone(),
            reads,
            is_stored: self.are_all_stored || is_download,
            is_cut: self.are_cut,
            max_held_bytes: self.max_held_bytes,
        })
    }

    /// Moves a large body out of `response` and the file in `extras`, and into the record's attachment.
    pub(crate) fn attach(
        &self,
        response: &mut Fetched,
        extras: &mut Extras,
        draft: &mut Draft,
    ) -> io::Result<()> {
        let mut body = draft.streamed.take();
        // A screenshot is no copy of the body.
        let is_download = draft.optional.file.is_some();
        if !is_download && (response.wire.is_none() || extras.file.is_some()) {
            return Ok(());
        }
        if body.is_none() && response.body.len() > MAX_INLINE_BYTES {
            let streaming = Streaming {
                spool: self.spool.clone(),
                reads: Reads::Nothing,
                is_stored: true,
                is_cut: false,
                max_held_bytes: u64::MAX,
            };
            body = Some(StreamedBody::create(&streaming, &response.body)?);
        }
        let Some((body, file)) = body.and_then(|body| body.into_attachment()) else { return Ok(()) };
        archive::detach_body(response);
        if let Some(file) = &mut extras.file {
            file.bytes.clear();
        }
        extras.large_body = Some(body);
        extras.new_attachment = Some(file);
        Ok(())
    }
}
