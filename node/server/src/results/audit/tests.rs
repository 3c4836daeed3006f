use dolomedes_netproto::wire::v1::{PartHead, PartId, PartRecord, StoredPart};

use super::*;

const NODES: u64 = 3;
const PAGES: usize = 6;

/// One node's part: a page and its version for each record.
#[derive(Default)]
struct Part {
    records: Vec<(usize, u64)>,
    is_down: bool,
    /// With `--exported`, or without.
    removed: Option<bool>,
}

/// A job under `--only-changes` whose every part has one copy.
#[derive(Default)]
struct Job {
    site: [u64; PAGES],
    /// Each page's version and generation in the frontier.
    memory: [Option<(u64, u32)>; PAGES],
    parts: Vec<Part>,
    generation: u32,
    audit: Audit,
}

impl Job {
    fn audit(&mut self) -> &Audit {
        self.audit.holes.clear();
        for (origin, part) in (1..).zip(&self.parts).filter(|(_, part)| !part.records.is_empty()) {
            let count = part.records.len() as u64;
            let id = Some(PartId { origin, ..PartId::default() });
            let record = PartRecord { id, writer: origin, nodes: vec![origin], ..PartRecord::default() };
            let mut view = View { record, committed: count, ..View::default() };
            match part.removed {
                Some(is_exported) => {
                    view.record.end = Some(PartHead::default());
                    *(if is_exported { &mut view.record.waived } else { &mut view.record.lost }) = count;
                }
                None if part.is_down => {}
                None => {
                    let head = Some(PartHead { sequence: count, written: count, ..PartHead::default() });
                    view.stored.push(StoredPart {
                        node: origin,
                        head,
                        is_original: true,
                        ..StoredPart::default()
                    });
                }
            }
            self.audit.holes.extend(Hole::of(&view));
        }
        &self.audit
    }

    fn run_round(&mut self, random: &mut fastrand::Rng) {
        if let Some(losses) = self.audit().to_repair(false) {
            self.generation += 1;
            (self.audit.losses, self.audit.loss_round) = (losses, self.audit.round + 1);
        }
        self.audit.round += 1;
        self.audit.is_finished = true;

        for page in 0..PAGES {
            self.site[page] += u64::from(random.u8(..4) == 0);
            let now = Some((self.site[page], self.generation));
            let up = self.parts.iter_mut().filter(|part| !part.is_down && part.removed.is_none());
            if std::mem::replace(&mut self.memory[page], now) != now {
                random.choice(Vec::from_iter(up)).unwrap().records.push((page, self.site[page]));
            }
        }
    }

    fn table_equals_site(&self) -> bool {
        let readable = self.parts.iter().filter(|part| !part.is_down && part.removed.is_none());
        let records = Vec::from_iter(readable.flat_map(|part| &part.records));
        (0..PAGES).all(|page| records.contains(&&(page, self.site[page])))
    }
}

#[test]
fn the_table_equals_the_site_or_the_verdict_says_what_it_lacks() {
    for seed in 0..200 {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut job = Job { parts: (0..NODES).map(|_| Part::default()).collect(), ..Job::default() };
        job.run_round(&mut random);
        let mut has_set_aside = false;
        for step in 0..30 {
            // The first node stays, so that one can crawl.
            let node = random.usize(1..job.parts.len());
            let action = random.u8(..5);
            match action {
                0 | 1 => job.parts[node].is_down ^= true,
                2 => {
                    has_set_aside |= *job.parts[node].removed.get_or_insert(random.bool());
                    job.parts.push(Part::default());
                }
                _ => {
                    job.run_round(&mut random);
                    has_set_aside = false;
                }
            }

            let mut account = Account::default();
            job.audit().report(&mut account);
            let is_right = job.table_equals_site();
            assert!(
                is_right || has_set_aside || !account.totals.is_empty(),
                "seed {seed}, step {step}: a silent loss"
            );
            assert!(is_right || !job.audit.is_repaired(), "seed {seed}, step {step}: not repaired");
            assert!(
                action < 3 || (is_right && account.totals.is_empty()),
                "seed {seed}, step {step}: the round has not helped"
            );
        }
    }
}
