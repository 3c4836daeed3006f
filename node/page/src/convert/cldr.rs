//! Words and conventions of each supported language, from Unicode CLDR. `tests/python/cldr_table.py` makes the table.

use std::collections::HashMap;
use std::sync::LazyLock;

pub(super) const REGION: &str = "region";
/// Words before and after a number that multiply it, with their powers of ten.
pub(super) const PREFIX: &str = "prefix";
pub(super) const SUFFIX: &str = "suffix";
pub(super) const MONTH: &str = "month";
/// Parts of the day, with their hours as `FROM-BEFORE`.
pub(super) const PERIOD: &str = "period";
/// Codes and symbols. Unlike the other keys, they are not in lower case.
pub(super) const CURRENCY: &str = "currency";

/// Spellings that sites use and CLDR lacks.
const MORE: &str = "\
en\tsuffix\tbillions=9|bln=9|bn=9|cr=7|crore=7|crores=7|lac=5|lacs=5|lakh=5|lakhs=5|millions=6|mln=6|mm=6|mn=6|thousands=3|tn=12
de\tsuffix\tk=3|mill=6|tsd=3
ja\tsuffix\t十=1|百=2|千=3|萬=4
zh\tsuffix\t十=1|百=2|千=3
ko\tsuffix\t십=1|백=2
en\tperiod\ta=0-12|p=12-24|a.m=0-12|p.m=12-24|a.m.=0-12|p.m.=12-24
zh\tperiod\t早上=0-12|傍晚=12-24|早=4-12|早晨=4-12|早间=4-12|早間=4-12|晚=16-24|晚间=16-24|晚間=16-24|今晚=16-24|昨晚=16-24|夜里=21-5|夜裡=21-5|夜间=21-5|夜間=21-5|深夜=21-5|半夜=21-5
hi\tperiod\tपूर्वाह्न=0-12|पूर्वान्ह=0-12|प्रातः=0-12|अपराह्न=12-24|अपरान्ह=12-24|सायं=12-24
mr\tperiod\tम.पू.=0-12|म.उ.=12-24
bn\tperiod\tপূর্বাহ্ণ=0-12|পূর্বাহ্ন=0-12|অপরাহ্ণ=12-24|অপরাহ্ন=12-24
ar\tperiod\tصباحا=0-12|صباحاً=0-12|مساء=12-24|مساءا=12-24|مساءاً=12-24
ja\tperiod\t晩=17-24";

/// What a key means in one language.
#[derive(Clone, Copy)]
pub(super) struct Entry {
    pub language: &'static str,
    pub key: &'static str,
    pub value: &'static str,
}

pub(super) fn entries(topic: &'static str) -> impl Iterator<Item = Entry> {
    let lines = include_str!("cldr.tsv").lines().chain(MORE.lines());
    let of_topic = lines.filter_map(move |line| {
        let (language, rest) = line.split_once('\t')?;
        Some((language, rest.strip_prefix(topic)?.strip_prefix('\t')?))
    });
    of_topic.flat_map(|(language, entries)| {
        entries.split('|').filter_map(move |entry| {
            entry.rsplit_once('=').map(|(key, value)| Entry { language, key, value })
        })
    })
}

/// The entries of one topic by key.
pub(super) struct Index(HashMap<String, Vec<Entry>>);

impl Index {
    pub(super) fn new(topic: &'static str, normalize: impl Fn(&str) -> String) -> Self {
        let mut index: HashMap<String, Vec<Entry>> = HashMap::new();
        entries(topic).for_each(|entry| index.entry(normalize(entry.key)).or_default().push(entry));
        Self(index)
    }

    pub(super) fn get(&self, key: &str) -> &[Entry] {
        self.0.get(key).map_or(&[], Vec::as_slice)
    }

    /// The entries of `language` if it has any, else those of all languages.
    pub(super) fn preferring(&self, language: &str, key: &str) -> Vec<Entry> {
        let has_own = self.get(key).iter().any(|entry| entry.language == language);
        self.get(key).iter().filter(|entry| !has_own || entry.language == language).copied().collect()
    }
}

/// The value on which all entries agree.
pub(super) fn agreed(entries: &[Entry]) -> Option<u32> {
    let first = entries.first()?.value;
    entries.iter().all(|entry| entry.value == first).then(|| first.parse().ok())?
}

/// Whether `text` is a currency's code or symbol.
pub(super) fn is_currency(text: &str) -> bool {
    static CURRENCIES: LazyLock<Index> = LazyLock::new(|| Index::new(CURRENCY, str::to_owned));
    let text = text.trim().trim_end_matches('.');
    !CURRENCIES.get(text).is_empty() || matches!(text, "Kr" | "руб" | "р" | "円" | "元" | "원" | "บาท")
}

/// Whether the script of `c` writes a word directly after another.
pub(super) fn is_unspaced(c: char) -> bool {
    matches!(c, '\u{e00}'..='\u{e7f}' | '\u{3040}'..='\u{9fff}' | '\u{ac00}'..='\u{d7af}')
}

/// Letters, and the marks and joiners that Indic scripts put between them.
pub(super) fn is_letter(c: char) -> bool {
    c.is_alphabetic()
        || matches!(c, '\u{300}'..='\u{36f}' | '\u{900}'..='\u{963}' | '\u{980}'..='\u{e3e}' | '\u{e40}'..='\u{e4e}')
}
