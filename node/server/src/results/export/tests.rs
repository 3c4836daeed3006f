use dolomedes_sink::part::Source;
use parking_lot::Mutex;

use super::*;

/// A copy in memory, which records the size of each read.
#[derive(Default)]
struct Memory {
    files: BTreeMap<String, Vec<Block>>,
    contents: BTreeMap<(String, u64), Bytes>,
    reads: Mutex<Vec<u64>>,
}

impl Memory {
    fn append(&mut self, name: &str, text: &str) {
        let blocks = self.files.entry(name.to_owned()).or_default();
        let at = blocks.last().map_or(0, |last| last.at + last.bytes);
        let block = Block::of(&format!("{OUT}{name}"), at, text.as_bytes());
        self.contents.insert((block.file.clone(), at), text.to_owned().into());
        blocks.push(block);
    }

    fn damage(&mut self, name: &str, at: u64) {
        self.contents.insert((format!("{OUT}{name}"), at), "?".into()).unwrap();
    }
}

#[tonic::async_trait]
impl Source for Memory {
    fn name(&self) -> String {
        "memory".to_owned()
    }

    async fn read(&self, ranges: Vec<v1::FileRange>) -> Result<Vec<Bytes>, String> {
        self.reads.lock().push(ranges.iter().map(|range| range.bytes).sum());
        Ok(ranges.into_iter().map(|range| self.contents[&(range.file, range.offset)].clone()).collect())
    }
}

struct Exported {
    files: BTreeMap<String, String>,
    gap: Option<String>,
    reads: Vec<u64>,
}

async fn export(copy: Memory) -> Exported {
    let copy = Arc::new(copy);
    let mut reader = Reader::new(vec![copy.clone()], v1::PartHead::default());
    let (sender, mut receiver) = mpsc::channel(100_000);
    let mut export = Export { sender, downloads: HashSet::new(), gap: None };
    export.send_files(&mut reader, &copy.files).await.unwrap();

    let mut files = BTreeMap::<String, String>::new();
    while let Ok(chunk) = receiver.try_recv() {
        let chunk = chunk.unwrap();
        files.entry(chunk.file).or_default().push_str(str::from_utf8(&chunk.data).unwrap());
    }
    let reads = copy.reads.lock().clone();
    Exported { files, gap: export.gap, reads }
}

#[tokio::test]
async fn files_share_reads_of_a_bounded_size() {
    for (count, bytes, reads) in [(0, 0, 0), (3, 0, 1), (10_000, 10, 10), (9, 1 << 20, 3)] {
        let mut copy = Memory::default();
        let mut expected = BTreeMap::new();
        for number in 0..count {
            let name = format!("files/{number}");
            let text = (number % 7).to_string().repeat(bytes);
            copy.append(&name, &text);
            expected.insert(name, text);
        }

        let exported = export(copy).await;
        assert!(exported.files == expected, "{count} files");
        assert_eq!((exported.reads.len(), exported.gap), (reads, None));
        assert!(exported.reads.iter().all(|bytes| *bytes <= BATCH_BYTES));
    }
}

#[tokio::test]
async fn damage_ends_only_its_own_file_and_json_lines_go_on() {
    for blocks in [3, 3 * BATCH_BLOCKS] {
        let mut copy = Memory::default();
        for name in ["a.warc.gz", "b.warc.gz", "c.jsonl", "d.warc.gz"] {
            for _ in 0..blocks {
                copy.append(name, "1\n");
            }
        }
        for name in ["a.warc.gz", "b.warc.gz", "c.jsonl"] {
            copy.damage(name, 2);
        }

        let exported = export(copy).await;
        let lines: Vec<usize> = exported.files.values().map(|text| text.lines().count()).collect();
        assert_eq!(lines, [1, 1, blocks - 1, blocks]);
        assert!(exported.gap.unwrap().starts_with("`out/a.warc.gz` has no good copy at byte 2"));
    }
}
