//! The changes of a crawl's or job's items, in order. They are not stored: the lines of the items and the
//! [timeline](crate::timeline) give the same ones to every reader.

mod compare;
mod difference;
mod pairing;
mod subject;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use dolomedes_netproto::wire::v1::ReadChangesRequest;

use self::compare::{Deltas, Stages};
pub use self::difference::{Difference, Entry, Field};
use crate::{
    log::ItemLog,
    publication::{site_named, site_of},
    record::Change,
    stored::Item,
    timeline::{Cursor, Position, Span, rfc3339},
};

/// A pass over some changes.
pub struct Feed {
    /// `None` if the span is empty.
    deltas: Option<Deltas>,
    span: Span,
    wanted: ReadChangesRequest,
    /// The next change, with its step.
    ahead: Option<(usize, Position, Entry)>,
}

impl Feed {
    /// Compares the lines, and applies the filters of `wanted`. `progress` is called for each line. Blocks.
    pub fn open(
        log: &ItemLog,
        span: Span,
        mut wanted: ReadChangesRequest,
        progress: &mut dyn FnMut(u64),
    ) -> anyhow::Result<Self> {
        wanted.site = site_named(&wanted.site);
        let mut deltas = None;
        if !span.steps.is_empty() {
            let only =
                if wanted.item.is_empty() { None } else { Some(subject::lines_of(log, &wanted.item)?) };
            let mut count = 0;
            let mut of_line = |place, item: &Item<'_>, time_ms| {
                count += 1;
                progress(count);
                let step = log.step_of(place, item, time_ms).filter(|step| *step < span.steps.end)?;
                Some((step + 1).saturating_sub(span.steps.start) as u64)
            };
            let is_pruned = span.steps.start == 0;
            deltas = Some(Deltas::of(
                log,
                Stages { only, of_line: &mut of_line, drops_earlier: false, is_pruned },
            )?);
        }

        let mut feed = Self { deltas, span, wanted, ahead: None };
        feed.ahead = feed.find_next(log)?;
        Ok(feed)
    }

    /// The cursor behind all its changes.
    pub fn end(&self) -> &str {
        &self.span.end
    }

    /// The next change, with the cursor behind it. `log` is the one that it was opened with. Blocks.
    pub fn next(&mut self, log: &ItemLog) -> anyhow::Result<Option<(Entry, Cursor)>> {
        let Some((step, position, entry)) = self.ahead.take() else { return Ok(None) };
        self.ahead = self.find_next(log)?;
        // The later a cursor is, the longer retention leaves it valid. So it goes past the steps that have no change.
        let next = self.ahead.as_ref().map_or(self.span.steps.end, |(next, ..)| *next);
        let timeline = log.timeline();
        let cursor = if next == step {
            timeline.cursor(step, Some(position))
        } else {
            timeline.cursor(next - 1, None)
        };
        Ok(Some((entry, cursor)))
    }

    fn find_next(&mut self, log: &ItemLog) -> anyhow::Result<Option<(usize, Position, Entry)>> {
        let Some(deltas) = &mut self.deltas else { return Ok(None) };
        while let Some(delta) = deltas.next(&log.lines)? {
            if delta.stage == 1 && Some(delta.position) <= self.span.after {
                continue;
            }
            let Some(mut entry) =
                Entry::read(&log.lines, delta)?.filter(|entry| is_wanted(&self.wanted, entry))
            else {
                continue;
            };

            let at = self.span.steps.start + delta.stage as usize - 1;
            let step = log.timeline().steps[at];
            entry.round = step.round;
            entry.published_at = rfc3339(step.at_ms);
            return Ok(Some((at, delta.position, entry)));
        }
        Ok(None)
    }
}

fn is_wanted(wanted: &ReadChangesRequest, Entry { difference, site, .. }: &Entry) -> bool {
    let has_field = match difference.change {
        Change::Changed => difference.fields.contains_key(&wanted.field),
        _ => difference.data.contains_key(&wanted.field),
    };
    (wanted.site.is_empty() || wanted.site == *site)
        && (wanted.rule.is_empty() || difference.rule.as_ref() == Some(&wanted.rule))
        && (wanted.field.is_empty() || has_field)
        && (wanted.change.is_empty() || wanted.change == difference.change.as_str())
}

type Visit<'v> = &'v mut dyn FnMut(Difference) -> anyhow::Result<()>;

/// Visits the items of a site whose lines that wait for an audit, or have failed one, differ from the published rows, and
/// then some of those that have vanished. Returns how many more have.
pub fn held(log: &ItemLog, site: &str, visit: Visit<'_>) -> anyhow::Result<u64> {
    let mut of_line = |place, item: &Item<'_>, _| {
        let is_visible = log.standing(place, item).is_visible();
        let counts = site_of(&item.url) == site && (is_visible || place >= log.earlier_bytes);
        counts.then_some(u64::from(!is_visible))
    };
    visit_all(
        log,
        Stages { only: None, of_line: &mut of_line, drops_earlier: true, is_pruned: false },
        visit,
    )?;

    let hold = log.publication.as_ref().and_then(|it| it.sites.get(site)?.hold.as_deref());
    let Some(hold) = hold.filter(|hold| hold.vanished > 0) else { return Ok(0) };
    let mut latest = BTreeMap::new();
    let mut reader = log.lines.from(0);
    while let Some(line) = reader.next_line()? {
        let item = line.item()?;
        if hold.vanished_ids.iter().any(|id| *id == item.id) && log.standing(line.place, &item).is_visible() {
            let rank = log.event(line.place, &item, line.place).rank;
            let known = latest.entry(item.id.to_string()).or_insert((rank, item.is_gone()));
            *known = (rank, item.is_gone()).max(*known);
        }
    }
    for (rank, _) in latest.into_values().filter(|(_, is_gone)| !is_gone) {
        let last = Entry::new(Item::parse(&log.lines.text_at(rank.place())?)?)?;
        visit(Difference { change: Change::Gone, ..last.difference })?;
    }
    Ok(hold.vanished.saturating_sub(hold.vanished_ids.len() as u64))
}

/// Visits the items that differ from their state at a time. It is for a round from before the timeline.
pub fn fetched_since(log: &ItemLog, start_ms: u64, visit: Visit<'_>) -> anyhow::Result<()> {
    let mut of_line = |place, item: &Item<'_>, time_ms| {
        log.standing(place, item).is_visible().then_some(u64::from(time_ms >= start_ms))
    };
    visit_all(
        log,
        Stages { only: None, of_line: &mut of_line, drops_earlier: false, is_pruned: false },
        visit,
    )
}

fn visit_all(log: &ItemLog, stages: Stages<'_>, visit: Visit<'_>) -> anyhow::Result<()> {
    let mut deltas = Deltas::of(log, stages)?;
    while let Some(delta) = deltas.next(&log.lines)? {
        if let Some(entry) = Entry::read(&log.lines, delta)? {
            visit(entry.difference)?;
        }
    }
    Ok(())
}
