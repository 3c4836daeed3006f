//! Reads the [account](crate::command::shortfalls) of a queue.

use dolomedes_storage::{Result, engine::Family};

use super::State;
use crate::{
    command::{
        QueueId,
        rounds::Recurring,
        shortfalls::{Account, Shortfall},
    },
    machine::{
        records::{Dead, Tracked, from_row},
        shortfalls::LASTING,
        tables::{Table, under},
    },
};

/// The kinds that are read of one period.
const MAX_KINDS: usize = 100;
/// The dead letters that are checked for a shortfall.
const MAX_LETTERS: usize = 100;

impl State<'_> {
    /// The shortfalls that stand.
    pub fn account(&self, queue: QueueId) -> Result<Account> {
        let rounds = self.rounds(queue)?.unwrap_or_default();
        let mut periods = vec![LASTING, rounds.round];
        if rounds.schedule.is_some() {
            // A scheduled round begins long before its last message comes due.
            periods.extend(rounds.round.checked_sub(1));
        }
        let mut account = Account::default();
        for period in periods {
            let counts = self.tables.times(Table::ShortfallCount, queue, period, period);
            let counts = self.list(counts, MAX_KINDS, |mut key, row| {
                key.u64()?;
                key.u64()?;
                Ok((key.bytes()?, from_row(&row)?))
            })?;
            for (kind, count) in counts {
                let rows = under(self.tables.timed_key(Table::Shortfall, queue, period, &kind));
                if let Some(example) = self.list(rows, 1, |_, row| from_row(&row))?.pop() {
                    account.add(count, example);
                }
            }
        }
        if !account.totals.iter().any(|total| total.example.is_loss()) {
            self.add_unexplained(queue, &mut account)?;
        }
        for total in self.reconciliation(queue)?.last.shortfalls.totals {
            account.add(total.count, total.example);
        }
        Ok(account)
    }

    /// Adds the dead letters that came without a shortfall: from an earlier release, or from the state machine itself.
    fn add_unexplained(&self, queue: QueueId, account: &mut Account) -> Result<()> {
        let letters = self.tables.all_of_queue(Table::Dead, queue);
        for letter in self.list(letters, MAX_LETTERS, |_, row| Dead::decode(row))? {
            if let Some(fingerprint) = Recurring::wrap(&letter.message.payload).fingerprint
                && let Some(row) =
                    self.reader.get(Family::State, &self.tables.tracked(queue, fingerprint.into()))?
                && let tracked = Tracked::from_row(row)?
                && (!tracked.shortfalls.is_empty() || tracked.rests > 0)
            {
                continue;
            }
            let shortfall = Shortfall {
                kind: "given_up".to_owned(),
                url: String::new(),
                cause: format!("a URL was given up with `{}`", letter.reason),
                remedy: "see the records that have an `error`".to_owned(),
                retryable: true,
            };
            account.add(1, shortfall);
        }
        Ok(())
    }
}
