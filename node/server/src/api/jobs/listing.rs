//! Keeps a list of jobs within one page. No job is left out: the largest ones lose their seeds and options instead.

use dolomedes_netproto::wire::v1;
use dolomedes_raft::{command::shards::split_name, machine::read::State};

use super::describe;
use crate::{
    api::page::{PAGE_BYTES, size},
    jobs::PREFIX,
};

/// All jobs of a group.
pub(super) fn of_group(state: &State<'_>, group: u32) -> dolomedes_storage::Result<Vec<v1::Job>> {
    let (mut jobs, mut added_bytes) = (Vec::new(), 0);
    for info in
        state.queues_named(PREFIX, usize::MAX)?.into_iter().filter(|info| split_name(&info.name).is_none())
    {
        let spec = state.spec(info.id)?;
        let job = describe(group, info, spec.as_ref());
        added_bytes += size(&job);
        jobs.push(job);
        // Bounds memory while reading.
        if added_bytes > PAGE_BYTES {
            abridge(&mut jobs);
            added_bytes = 0;
        }
    }
    Ok(jobs)
}

/// Shrinks the list to a page, and sorts it by name.
pub(super) fn abridge(jobs: &mut [v1::Job]) {
    let mut bytes: usize = jobs.iter().map(size).sum();
    jobs.sort_by_cached_key(size);
    for job in jobs.iter_mut().rev() {
        if bytes <= PAGE_BYTES {
            break;
        }
        bytes -= size(&*job);
        (job.seeds, job.options) = Default::default();
        bytes += size(&*job);
    }
    jobs.sort_by(|a, b| a.name.cmp(&b.name));
}
