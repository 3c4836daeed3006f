//! How much of its share of a job a node takes: all of it while hosts answer, a tenth after three signs in a row that
//! something is wrong with the node itself: its address is being throttled, or its network is down. Then others take most
//! of its hosts over. A core.
//!
//! One bad host is its own pace's business ([`crate::politeness`]) and must not cost the node its weight. So the row ends
//! with any answer of any host; a host that refuses counts once for each block, however many requests were under way; a
//! host that is silent counts once in a row, and not at all if it never answered while others did: such hosts are dead. And
//! what turns one node after the other away is bad itself, so that it counts for the first only ([`super::host`]).

use std::fmt;

use super::scheduler::HostId;

/// Signs in a row that lower the weight.
const ROW: usize = 3;
/// All of the share, in hundredths.
const FULL: u32 = 100;
/// What is left after a bad row: enough to find out when it is over.
const LEAST: u32 = 10;
/// How often it rises again, and by how many hundredths: with answers, in twenty seconds altogether; without any, slowly,
/// so that a node to which no host is left tries again.
const RISE_MS: u64 = 1_000;
const RISE: u32 = 5;
const SLOW_RISE: u32 = 1;

/// What the end of a request says about the node that made it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HealthSignal {
    /// The host answered.
    Answer,
    /// It refused, with 429 or 503, and had not been refusing already.
    Refusal,
    /// It could not be reached, or did not answer.
    Silence {
        /// Whether it ever did.
        known: bool,
    },
}

/// What there is to say about a weight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WeightChange {
    /// It has fallen.
    Fell,
    /// It is whole again.
    Recovered,
}

impl fmt::Display for WeightChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Fell => {
                "weight 0.1: hosts refuse this node or do not answer it, three times in a row; others take its hosts over"
            }
            Self::Recovered => "weight 1: this node takes its whole share of the hosts again",
        })
    }
}

/// See the module.
#[derive(Debug)]
pub(crate) struct Weight {
    hundredths: u32,
    /// Who refused or was silent since the last answer.
    row: Vec<HostId>,
    /// Whether any host has answered yet.
    heard: bool,
    /// Whether one has since the weight rose last.
    answered: bool,
    /// When it rose last, or fell.
    moved_at: u64,
}

impl Weight {
    pub(crate) fn new() -> Self {
        Self { hundredths: FULL, row: Vec::with_capacity(ROW), heard: false, answered: false, moved_at: 0 }
    }

    /// In hundredths: 10 to 100.
    pub(crate) fn hundredths(&self) -> u32 {
        self.hundredths
    }

    /// Whether it is not whole.
    pub(crate) fn is_low(&self) -> bool {
        self.hundredths < FULL
    }

    /// That part of `amount`, rounded down.
    pub(crate) fn of(&self, amount: u64) -> u64 {
        amount.saturating_mul(self.hundredths.into()) / u64::from(FULL)
    }

    /// Takes in how a request to a host ended.
    pub(crate) fn on_signal(&mut self, host: HostId, sign: HealthSignal, now: u64) -> Option<WeightChange> {
        match sign {
            HealthSignal::Answer => {
                (self.heard, self.answered) = (true, true);
                self.row.clear();
                return None;
            }
            HealthSignal::Silence { known } if self.row.contains(&host) || (self.heard && !known) => {
                return None;
            }
            HealthSignal::Refusal | HealthSignal::Silence { .. } => self.row.push(host),
        }
        if self.row.len() < ROW {
            return None;
        }
        self.row.clear();
        (self.answered, self.moved_at) = (false, now);
        let was_whole = self.hundredths == FULL;
        self.hundredths = LEAST;
        was_whole.then_some(WeightChange::Fell)
    }

    /// Lets it rise with time.
    pub(crate) fn rise(&mut self, now: u64) -> Option<WeightChange> {
        if self.hundredths == FULL || now < self.moved_at + RISE_MS {
            return None;
        }
        self.moved_at = now;
        let by = if std::mem::take(&mut self.answered) { RISE } else { SLOW_RISE };
        self.hundredths = (self.hundredths + by).min(FULL);
        (self.hundredths == FULL).then_some(WeightChange::Recovered)
    }
}

#[cfg(test)]
mod tests {
    use super::{HealthSignal::*, *};

    const DEAD: HealthSignal = Silence { known: false };
    const LOST: HealthSignal = Silence { known: true };

    /// The weight after a history of (host, sign), all at one moment.
    fn after(history: &[(HostId, HealthSignal)]) -> u32 {
        let mut weight = Weight::new();
        for &(host, sign) in history {
            weight.on_signal(host, sign, 0);
        }
        weight.hundredths()
    }

    #[test]
    fn histories() {
        for (history, hundredths) in [
            (&[][..], 100),
            // Three refusals in a row, by one host or by several.
            (&[(1, Answer), (1, Refusal), (1, Refusal)], 100),
            (&[(1, Answer), (1, Refusal), (1, Refusal), (1, Refusal)], 10),
            (&[(1, Refusal), (2, Refusal), (3, Refusal)], 10),
            // An answer of anybody ends the row.
            (&[(1, Refusal), (1, Refusal), (2, Answer), (1, Refusal), (1, Refusal)], 100),
            // Hosts that answered before and are silent now, each once.
            (&[(1, Answer), (1, LOST), (2, LOST), (3, LOST)], 10),
            (&[(1, Answer), (1, LOST), (1, LOST), (1, LOST), (1, LOST)], 100),
            (&[(1, Answer), (1, LOST), (2, Refusal), (3, LOST)], 10),
            // Dead hosts say nothing about the node, unless nobody has answered yet.
            (&[(1, Answer), (2, DEAD), (3, DEAD), (4, DEAD), (5, DEAD)], 100),
            (&[(2, DEAD), (3, DEAD), (4, DEAD)], 10),
        ] {
            assert_eq!(after(history), hundredths, "{history:?}");
        }
    }

    /// Plays seconds, each with its signs, and returns the weight after each and what was told.
    fn play(seconds: &[&[HealthSignal]]) -> (Vec<u32>, Vec<(usize, WeightChange)>) {
        let (mut weight, mut weights, mut news) = (Weight::new(), Vec::new(), Vec::new());
        for (second, signs) in seconds.iter().enumerate() {
            let now = 1_000 * second as u64;
            let told = signs.iter().filter_map(|&sign| weight.on_signal(1, sign, now)).collect::<Vec<_>>();
            news.extend(told.into_iter().chain(weight.rise(now)).map(|told| (second, told)));
            weights.push(weight.hundredths());
        }
        (weights, news)
    }

    #[test]
    fn it_comes_back_slowly_by_itself_and_faster_with_answers() {
        let bad: &[HealthSignal] = &[Refusal; 7];
        let good: &[HealthSignal] = &[Answer; 1_000];
        let (weights, news) = play(&[good, bad, &[], &[], good, good, &[Answer, Refusal], bad, good]);
        assert_eq!(weights, [100, 10, 11, 12, 17, 22, 27, 10, 15]);
        assert_eq!(news, [(1, WeightChange::Fell)]);
        let (weights, news) = play(&[&[bad][..], &[good; 20], &[bad]].concat());
        assert_eq!((weights[17], weights[18], weights[20], weights[21]), (95, 100, 100, 10));
        let told = [(0, WeightChange::Fell), (18, WeightChange::Recovered), (21, WeightChange::Fell)];
        assert_eq!(news, told);
        let idle: &[HealthSignal] = &[];
        assert_eq!(play(&[&[bad][..], &[idle; 90]].concat()).0[89..], [99, 100]);
    }

    #[test]
    fn it_takes_a_part_of_an_amount() {
        let mut weight = Weight::new();
        assert_eq!((weight.of(0), weight.of(7), weight.of(1_000)), (0, 7, 1_000));
        (0..3).for_each(|host| _ = weight.on_signal(host, Refusal, 0));
        assert_eq!((weight.of(7), weight.of(64), weight.of(1_000)), (0, 6, 100));
    }
}
