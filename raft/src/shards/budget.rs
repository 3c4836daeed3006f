//! Divides one budget among shards. A core.
//!
//! What a shard may charge stays *reserved* until it confirms a lower grant, and only what is not reserved is granted. So the
//! shards never exceed the budget together, however late or often a grant arrives.

use std::cmp::Reverse;

/// A shard with work gets more once its grant has less left than an even share divided by this.
const LOW: u64 = 8;
/// A shard without work gets an even share divided by this, so that it can start at once.
const IDLE: u64 = 4;

/// One shard's part of a budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Account {
    pub grant: u64,
    pub reserved: u64,
    /// What it has charged or leased; `None` unless it has confirmed `grant`.
    pub used: Option<u64>,
    /// Messages that wait for a lease; 0 while all its keys are held.
    pub backlog: u64,
}

impl Account {
    fn has_work(&self) -> bool {
        self.used.is_some() && self.backlog > 0
    }
}

fn sum(accounts: &[Account], of: impl Fn(&Account) -> u64) -> u64 {
    accounts.iter().map(of).fold(0, u64::saturating_add)
}

/// Updates the grants and reservations. Grants change only if a shard runs low or the budget is overdrawn.
pub(super) fn divide(budget: u64, accounts: &mut [Account]) {
    for account in &mut *accounts {
        account.reserved = account.used.map_or(account.reserved, |used| used.max(account.grant));
    }
    let Some(left) = budget.checked_sub(sum(accounts, |account| account.used.unwrap_or(account.reserved)))
    else {
        return accounts.iter_mut().for_each(|account| account.grant = 0);
    };
    let (count, reserved) = (accounts.len().max(1) as u64, sum(accounts, |account| account.reserved));
    let is_low = |account: &Account| {
        account.has_work()
            && account.grant.saturating_sub(account.used.unwrap_or(0)) < left.div_ceil(LOW * count)
    };
    if reserved <= budget && !accounts.iter().any(is_low) {
        return;
    }
    let (idle_share, working) = (left / (IDLE * count), sum(accounts, |account| account.has_work().into()));
    let shared = left - idle_share * (count - working);
    let mut free = budget.saturating_sub(reserved);
    // The order is the same for both budgets, so that their last units go to one shard.
    let mut confirmed: Vec<(u64, &mut Account)> =
        accounts.iter_mut().filter_map(|it| Some((it.used?, it))).collect();
    confirmed.sort_by_key(|(_, account)| Reverse(account.backlog));
    for (rank, (used, account)) in (0..).zip(confirmed) {
        let share =
            if rank < working { shared / working + u64::from(rank < shared % working) } else { idle_share };
        let raise = (used + share).saturating_sub(account.reserved).min(free);
        free -= raise;
        account.reserved += raise;
        account.grant = (used + share).min(account.reserved);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn account(grant: u64, used: Option<u64>, backlog: u64) -> Account {
        Account { grant, reserved: grant, used, backlog }
    }

    #[test]
    fn a_grant_moves_only_after_its_owner_has_confirmed_the_loss() {
        let mut accounts = [account(5, Some(5), 9), account(5, Some(2), 0)];
        divide(10, &mut accounts);
        assert_eq!(accounts.map(|it| (it.grant, it.reserved)), [(5, 5), (2, 5)]);
        accounts[1].used = None;
        divide(10, &mut accounts);
        assert_eq!(accounts.map(|it| it.grant), [5, 2]);
        accounts[1].used = Some(3);
        divide(10, &mut accounts);
        assert_eq!(accounts.map(|it| it.grant), [7, 3]);
    }

    #[test]
    fn a_new_budget_stops_all_shards_until_their_charges_are_known() {
        let mut accounts = [account(u64::MAX, Some(40), 1), account(u64::MAX, None, 1)];
        divide(100, &mut accounts);
        assert_eq!(accounts.map(|it| it.grant), [0, 0]);
        accounts[1].used = Some(20);
        divide(100, &mut accounts);
        assert_eq!(accounts.map(|it| it.grant), [60, 40]);
    }

    proptest! {
        /// Shards charge all that their last received grant allows, and miss some updates.
        #[test]
        fn a_budget_is_used_up_exactly(
            budget in 0..3_000_u64,
            work in prop::collection::vec(prop_oneof![Just(0), 0..1_000_u64], 1..13),
            seed: u64,
        ) {
            let (mut rng, share) = (fastrand::Rng::with_seed(seed), budget / work.len() as u64);
            let mut accounts = vec![account(share, None, 0); work.len()];
            let mut shards = vec![(share, 0); work.len()];
            for step in 0..200 {
                for ((account, (limit, used)), work) in accounts.iter_mut().zip(&mut shards).zip(&work) {
                    let is_reachable = step > 50 || rng.bool();
                    if is_reachable {
                        *limit = account.grant;
                    }
                    *used = (*used + rng.u64(1..100)).min(*limit).min(*work).max(*used);
                    (account.used, account.backlog) = (is_reachable.then_some(*used), work - *used);
                }
                divide(budget, &mut accounts);
                prop_assert!(shards.iter().map(|(_, used)| used).sum::<u64>() <= budget);
            }
            prop_assert_eq!(shards.iter().map(|(_, used)| used).sum::<u64>(), budget.min(work.iter().sum()));
        }
    }
}
