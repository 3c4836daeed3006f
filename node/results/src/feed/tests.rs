use std::{
    collections::{BTreeMap, BTreeSet},
    io::Write as _,
};

use serde_json::json;

use super::*;
use crate::{
    CurrentItems, Lines,
    publication::{Publication, Release},
    retention::{Access, History},
};

type Table = BTreeMap<String, u64>;

/// Rounds of two sites, each of which is held now and then.
#[derive(Default)]
struct Model {
    lines: Vec<String>,
    publication: Publication,
    written: Table,
    /// What readers saw at each step.
    tables: BTreeMap<u64, Table>,
    held: BTreeSet<&'static str>,
}

impl Model {
    fn round(&mut self, random: &mut fastrand::Rng, round: u64) {
        let end = round * 1_000;
        for version in end - random.u64(..12)..end {
            let id = format!("{}{}", if random.bool() { "a" } else { "b" }, random.u8(..5));
            let price = (random.u8(..4) > 0).then(|| random.u64(..3));
            let line = json!({"id": id, "url": format!("http://{}/", &id[..1]), "rule": "r", "data": {"price": price},
                "version": version, "fetched_at": rfc3339(version), "change": price.is_none().then_some("gone")});
            self.lines.insert(random.usize(..=self.lines.len()), line.to_string());
            self.written.remove(&id);
            self.written.extend(price.map(|price| (id, price)));
        }

        let at_ms = self.publication.timeline.push(round, end, end, true);
        (self.publication.number, self.publication.upto) = (round, end);
        let mut table = self.tables.values().next_back().cloned().unwrap_or_default();
        for name in ["a", "b"] {
            let site = self.publication.sites.entry(name.to_owned()).or_default();
            site.mark_before = site.mark;
            if round > 1 && random.u8(..3) == 0 {
                self.held.insert(name);
                continue;
            }
            site.releases.extend(self.held.remove(name).then_some(Release { mark: site.mark, at_ms }));
            site.mark = Some(end);
            table.retain(|id, _| !id.starts_with(name));
            table.extend(self.written.clone().into_iter().filter(|(id, _)| id.starts_with(name)));
        }
        self.tables.insert(at_ms, table);
    }

    /// As `--keep 2`.
    fn prune(&mut self, round: u64) {
        self.publication.trim(|step| step.round + 2 <= round);
        let mut history = History::new(round.saturating_sub(2) * 1_000, Some(&self.publication));
        for line in &self.lines {
            history.add(line.as_bytes(), false, Access::Removable).unwrap();
        }
        let mut outdated = history.outdated().into_iter();
        self.lines.retain(|_| !outdated.next().unwrap());
    }

    fn log(&self) -> ItemLog {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(self.lines.join("\n").as_bytes()).unwrap();
        let lines = Lines::of([(String::new(), file)]).unwrap();
        ItemLog { publication: Some(self.publication.clone()), ..lines.into() }
    }
}

fn open(log: &ItemLog, request: ReadChangesRequest) -> Feed {
    Feed::open(log, log.timeline().select(&request).unwrap(), request, &mut |_| {}).unwrap()
}

/// Fails if the change does not start from the row that the table has.
fn apply(table: &mut Table, Difference { change, id, data, fields, .. }: Difference) {
    let (id, price) = (id.unwrap(), data["price"].as_u64().unwrap());
    match change {
        Change::Gone => assert_eq!(table.remove(&id), Some(price)),
        _ => assert_eq!(table.insert(id, price), fields.get("price").and_then(|field| field.old.as_u64())),
    }
}

#[test]
fn a_reader_that_stops_anywhere_rebuilds_every_table() {
    for seed in 0..100 {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut model = Model::default();
        let (mut table, mut cursor) = (Table::new(), String::new());
        for round in 1..=12 {
            model.round(&mut random, round);
            if seed % 2 == 0 {
                model.prune(round);
            }

            // It always ends the round before, and may stop within this one.
            let log = model.log();
            loop {
                let mut feed =
                    open(&log, ReadChangesRequest { cursor: cursor.clone(), ..Default::default() });
                let Some((entry, next)) = feed.next(&log).unwrap() else {
                    assert_eq!(table, model.tables[&(round * 1_000)], "seed {seed}, round {round}");
                    cursor = feed.end().to_owned();
                    break;
                };
                apply(&mut table, entry.difference);
                cursor = next.to_string();
                if entry.round == round && random.u8(..8) == 0 {
                    break;
                }
            }
        }

        for step in &model.publication.timeline.steps {
            let mut log = model.log();
            log.rewind(step.at_ms + 5).unwrap();
            let mut then = Table::new();
            let add = |line: &[u8]| {
                let item = Item::parse(line)?;
                then.insert(item.id.to_string(), item.fields::<Table>()?["price"]);
                Ok(())
            };
            CurrentItems::read(log, &mut |_| {}).unwrap().for_each(add).unwrap();
            assert_eq!(then, model.tables[&step.at_ms], "seed {seed}, {step:?}");
        }
    }
}

#[test]
fn the_last_cursor_goes_past_quiet_rounds() {
    let mut model = Model::default();
    model.round(&mut fastrand::Rng::with_seed(1), 1);
    model.publication.timeline.push(2, 2_000, 2_000, true);
    let log = model.log();
    let mut feed = open(&log, ReadChangesRequest::default());
    let (_, last) = std::iter::from_fn(|| feed.next(&log).unwrap()).last().unwrap();
    assert_eq!(last.to_string(), feed.end());
}

#[test]
fn the_history_of_an_item_is_its_part_of_the_feed() {
    let mut random = fastrand::Rng::with_seed(1);
    let mut model = Model::default();
    (1..=30).for_each(|round| model.round(&mut random, round));
    let log = model.log();
    let read = |request| {
        let mut feed = open(&log, request);
        Vec::from_iter(std::iter::from_fn(|| Some(json!(feed.next(&log).unwrap()?.0))))
    };

    for (item, key) in [("a1", "id"), ("http://b/", "url")] {
        let mut expected = read(ReadChangesRequest::default());
        expected.retain(|entry| entry[key] == item);
        assert!(expected.len() > 3);
        assert_eq!(read(ReadChangesRequest { item: item.into(), ..Default::default() }), expected);
    }
}
