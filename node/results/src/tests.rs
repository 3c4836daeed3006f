//! Random histories give the same state however they are ordered, split, saved or pruned.

use std::{collections::BTreeMap, io::Write as _};

use serde_json::{Value, json};

use crate::{
    CurrentItems, Lines, States,
    retention::{Access, History},
};

const ROUNDS: u64 = 6;
const STATUSES: [u16; 9] = [200, 200, 304, 301, 302, 307, 404, 410, 503];

/// By URL or id, the round whose line has its content.
type Table = BTreeMap<String, u64>;

/// Returns records, items, and the table that each of them amounts to.
fn history(random: &mut fastrand::Rng) -> (Vec<Value>, Vec<Value>, Table) {
    let (mut records, mut items, mut table) = (Vec::new(), Vec::new(), Table::new());
    for round in 1..=ROUNDS {
        for page in 0..20 {
            let url = format!("https://example.com/{page}");
            let status = STATUSES[random.usize(..STATUSES.len())];
            // Only a page with content is requested with validators.
            let status = if status == 304 && !table.contains_key(&url) { 200 } else { status };
            let is_same = table.contains_key(&url) && random.bool();
            match status {
                200 => _ = table.insert(url.clone(), round),
                301 | 404 | 410 => _ = table.remove(&url),
                _ => {}
            }

            // The clocks of nodes differ by more than a round.
            let fetched_at = format!("2027-01-01T00:00:{:02}Z", 5 * round + random.u64(..12));
            let error = (status >= 400).then(|| format!("status_{status}"));
            records.push(
                json!({"url": url, "outcome": "fetched", "status": status, "error": error, "round": round,
                "change": is_same.then_some("unchanged"), "fetched_at": fetched_at}),
            );
            if matches!(status, 200 | 301 | 404 | 410) {
                let change = if status == 200 { "changed" } else { "gone" };
                items.push(json!({"id": url, "version": round, "change": change, "fetched_at": fetched_at}));
            }
        }
    }
    random.shuffle(&mut records);
    random.shuffle(&mut items);
    (records, items, table)
}

/// Splits the lines into a file that an editor has saved, and one that is still being written.
fn files(lines: &[Value]) -> Lines {
    let (saved, growing) = lines.split_at(lines.len() / 2);
    let join = |lines: &[Value], end| Vec::from_iter(lines.iter().map(Value::to_string)).join(end);
    let texts =
        [format!("\u{feff}{}", join(saved, "\r\n\r\n")), format!("{}\n{{\"url\":", join(growing, "\n"))];
    Lines::of(texts.map(|text| {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(text.as_bytes()).unwrap();
        (String::new(), file)
    }))
    .unwrap()
}

fn current_pages(records: &[Value]) -> Table {
    let lines = files(records);
    let places = lines.pages().unwrap().places(|state| state.current());
    let records = places.into_iter().map(|place| lines.record_at(place).unwrap());
    records.map(|record| (record.url, record.round.unwrap())).collect()
}

/// Also compares the selection on disk with the states in memory.
fn current_items(items: &[Value], max_ids: usize) -> Table {
    let (mut table, mut states, mut selected) = (Table::new(), States::default(), Vec::new());
    let current = CurrentItems::read_within(files(items).into(), max_ids, &mut |_| {}).unwrap();
    let add = |line: crate::Line<'_>, is_selected| {
        let item = line.item()?;
        states.add(item.event(line.place));
        if is_selected {
            selected.push(line.place);
            table.insert(item.id.into_owned(), item.version.unwrap());
        }
        Ok(())
    };
    current.scan(add).unwrap();
    assert_eq!(selected, states.places(|state| state.current()));
    table
}

fn pruned(lines: &[Value], is_page: bool, random: &mut fastrand::Rng) -> Vec<Value> {
    // A cutoff is the start of a round, which the earlier ones may overlap.
    let start_of_2027_ms = 1_798_761_600_000;
    let mut history = History::new(start_of_2027_ms + 5_000 * random.u64(2..=ROUNDS), None);
    for line in lines {
        let access = if random.u8(..8) == 0 { Access::Fixed } else { Access::Removable };
        history.add(line.to_string().as_bytes(), is_page, access).unwrap();
    }
    let kept = lines.iter().zip(history.outdated()).filter(|(_, goes)| !goes);
    kept.map(|(line, _)| line.clone()).collect()
}

#[test]
fn every_reader_finds_the_same_state() {
    let mut removed = 0;
    for seed in 0..100 {
        let mut random = fastrand::Rng::with_seed(seed);
        let (records, items, table) = history(&mut random);
        assert_eq!(current_pages(&records), table, "seed {seed}");
        assert_eq!(current_items(&items, 3), table, "seed {seed}");

        let kept = pruned(&records, true, &mut random);
        removed += records.len() - kept.len();
        assert_eq!(current_pages(&kept), table, "seed {seed}");
        assert_eq!(current_items(&pruned(&items, false, &mut random), 1_000), table, "seed {seed}");
    }
    assert!(removed > 1_000, "{removed}");
}
