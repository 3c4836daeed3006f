//! A node's replicas. Groups can be added while it runs, and are never removed.
//!
//! Group 0 records the first voters of an added group. Each of them initializes the group with that same membership, so it
//! tolerates a failure from the start.

use std::{
    io::ErrorKind,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
};

use dolomedes_storage::{Error, Result, directory::GROUPS_FILE, file};
use futures_util::{FutureExt as _, StreamExt as _, stream::FuturesUnordered};
use parking_lot::Mutex;
use tokio::{runtime::Handle, sync::watch};

use super::{
    heartbeat,
    node::{ClusterNode, Shared},
    placement, ticker,
};
use crate::{
    command::placement::Placement,
    group::{Group, GroupError, GroupHandler, GroupStart, LeadershipSwitch},
    machine::limits::GROUPS,
};

/// The last group of the node in `dir`, whose cluster began with `initial` queue groups.
pub(super) fn load_last(dir: &Path, initial: u32) -> Result<u32> {
    let path = dir.join(GROUPS_FILE);
    let text = match std::fs::read_to_string(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(initial),
        Err(error) => return Err(Error::io("read", path, error)),
    };
    let last = text.trim().parse().ok().filter(|last| (initial..=GROUPS).contains(last));
    last.ok_or_else(|| Error::corrupt(format!("`{}`", path.display()), "it holds no number of a group"))
}

pub(super) fn save_last(dir: &Path, last: u32) -> Result<()> {
    file::replace(&dir.join(GROUPS_FILE), format!("{last}\n").as_bytes())
}

/// The open groups, numbered from 0.
pub(super) struct Groups {
    slots: Box<[OnceLock<Group>]>,
    count: watch::Sender<usize>,
    pub(super) handler: Arc<GroupHandler>,
    pub(super) switches: Arc<Mutex<Vec<LeadershipSwitch>>>,
    start: Box<dyn Fn(u32) -> GroupStart + Send + Sync>,
    dir: PathBuf,
    runtime: Handle,
    adding: tokio::sync::Mutex<()>,
}

impl Groups {
    /// Opens the groups up to `last`, on the current runtime.
    pub(super) async fn open(
        dir: &Path,
        last: u32,
        start: impl Fn(u32) -> GroupStart + Send + Sync + 'static,
    ) -> std::result::Result<Self, GroupError> {
        let groups = Self {
            slots: (0..=GROUPS).map(|_| OnceLock::new()).collect(),
            count: watch::Sender::new(0),
            handler: Arc::default(),
            switches: Arc::default(),
            start: Box::new(start),
            dir: dir.to_owned(),
            runtime: Handle::current(),
            adding: tokio::sync::Mutex::default(),
        };
        groups.open_upto(last).await?;
        Ok(groups)
    }

    async fn open_upto(&self, last: u32) -> std::result::Result<(), GroupError> {
        for (number, slot) in (0..=last).zip(&self.slots).skip(self.len()) {
            let group = Group::open((self.start)(number)).await?;
            self.handler.add(&group);
            self.switches.lock().push(group.leadership_switch());
            slot.get_or_init(|| group);
            self.count.send_modify(|count| *count += 1);
        }
        Ok(())
    }

    /// Opens the added groups, and initializes those that `node` founds. Safe to repeat.
    async fn add(&self, node: u64, placement: &Placement) -> std::result::Result<(), GroupError> {
        let _turn = self.adding.lock().await;
        if let Some(&last) = placement.added.keys().last().filter(|last| self.get(**last).is_none()) {
            save_last(&self.dir, last)?;
            self.open_upto(last).await?;
            tracing::info!(groups = last, "opened the added groups");
        }
        for (&number, founders) in
            placement.added.iter().filter(|(_, founders)| founders.nodes.contains(&node))
        {
            if let Some(group) = self.get(number).filter(|group| group.metrics().last.is_none()) {
                group.initialize(&founders.nodes).await?;
            }
        }
        Ok(())
    }

    pub(super) fn get(&self, number: u32) -> Option<&Group> {
        self.slots.get(number as usize)?.get()
    }

    pub(super) fn len(&self) -> usize {
        *self.count.borrow()
    }

    /// The groups that are open now.
    pub(super) fn values(&self) -> std::vec::IntoIter<&Group> {
        self.slots.iter().map_while(OnceLock::get).collect::<Vec<_>>().into_iter()
    }
}

/// Follows the groups that `placement` adds. A failure ends the node.
pub(super) async fn follow(shared: &Arc<Shared>, placement: Placement) {
    if placement.added.is_empty() {
        return;
    }
    let own = shared.clone();
    let add = async move {
        if let Err(error) = own.groups.add(own.number, &placement).await {
            own.stop_reason.send_replace(Some(format!("cannot open an added group: {error}")));
        }
    };
    // The task fails only when the node closes.
    let _ = shared.groups.runtime.spawn(add.boxed()).await;
}

impl ClusterNode {
    /// Opens any groups that were added a moment ago, for work that must not miss one.
    ///
    /// # Errors
    /// If group 0 does not answer.
    pub async fn update_groups(&self) -> std::result::Result<(), String> {
        let placement = placement::read(self.shared()).boxed().await.ok_or("group 0 has no leader")?;
        follow(self.shared(), placement).await;
        Ok(())
    }
}

/// Runs the background work of every group, and stops the node if one fails.
pub(super) async fn supervise(shared: Arc<Shared>) {
    let (mut count, mut running) = (shared.groups.count.subscribe(), FuturesUnordered::new());
    loop {
        for group in shared.groups.values().skip(running.len()) {
            let work = futures_util::future::join(ticker::run(group), heartbeat::warn(&shared, group));
            running
                .push(futures_util::future::join(group.failed().map(|why| stop(&shared, why)), work).boxed());
        }
        tokio::select! {
            _ = running.next() => return,
            _ = count.changed() => {}
        }
    }
}

fn stop(shared: &Shared, reason: String) {
    shared.stop_reason.send_modify(|first| _ = first.get_or_insert(reason));
}
