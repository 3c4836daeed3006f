//! What a plan needs from its environment: hooks, disk images, relays, clocks or an old binary.

use std::{collections::BTreeSet, path::Path};

use super::{CLIENTS, Expected, Plan, Selector, Step};
use crate::drill::external::Hook;

impl Plan {
    /// Whether the plan needs the binary of an older release.
    pub fn needs_old_binary(&self) -> bool {
        any(&self.steps, &|step| matches!(step, Step::Upgrade(_) | Step::Expect(Expected::OldClient)))
    }

    /// Sets that binary, by its absolute path. Plans that need none ignore it.
    pub fn set_old_binary(&mut self, binary: &Path) {
        self.old_binary = self.needs_old_binary().then(|| binary.to_owned());
    }

    /// The hooks needed to run on an external cluster, or `None` if the plan cannot run on one.
    pub(in crate::drill) fn hooks(&self) -> Option<BTreeSet<Hook>> {
        hooks(&self.steps).filter(|_| self.open_files.is_none())
    }

    /// Whether nodes need disk images.
    pub(in crate::drill) fn breaks_disks(&self) -> bool {
        any(&self.steps, &|step| {
            use Step::{BreakDisk, CutPower, FillDisk, HangDisk, ReadOnlyDisk};
            matches!(step, CutPower(_) | BreakDisk(_) | ReadOnlyDisk(_) | FillDisk(_) | HangDisk(_))
        })
    }

    /// Whether nodes need adjustable clocks.
    pub(in crate::drill) fn moves_clocks(&self) -> bool {
        any(&self.steps, &|step| matches!(step, Step::SetClock(_)))
    }

    /// Whether traffic must go through relays.
    pub(in crate::drill) fn breaks_links(&self) -> bool {
        any(&self.steps, &|step| {
            use Step::{Cut, CutWay, FlipBytes, JoinBehindNat, ResetLinks, SlowLinks, Uplink};
            matches!(
                step,
                Cut(_)
                    | CutWay(_)
                    | SlowLinks(_)
                    | ResetLinks(())
                    | FlipBytes(_)
                    | Uplink(_)
                    | JoinBehindNat(())
            )
        })
    }
}

fn hooks(steps: &[Step]) -> Option<BTreeSet<Hook>> {
    use Step::{
        Call, Cut, CutWay, Expect, Flood, Freeze, Heal, Kill, LateConsumers, Repeat, Start, Stop, Storm,
        Thaw, Wait,
    };
    let mut needed = BTreeSet::new();
    for step in steps {
        needed.extend(hooks(step.inner())?);
        let hooks: &[Hook] = match step {
            Expect(Expected::Snapshot | Expected::Pages | Expected::OldClient) => return None,
            Call(_) | Wait(_) | Expect(_) | Repeat(_) | Flood(_) | Storm(_) | LateConsumers(_) | Heal(()) => {
                &[]
            }
            Kill(_) => &[Hook::Kill, Hook::Start],
            Stop(_) => &[Hook::Stop, Hook::Start],
            Start(_) => &[Hook::Start],
            Freeze(_) => &[Hook::Freeze, Hook::Thaw],
            Thaw(_) => &[Hook::Thaw],
            Cut(ends) | CutWay(ends) if ends.iter().flat_map(Selector::words).all(|word| word != CLIENTS) => {
                &[Hook::Cut, Hook::Heal]
            }
            _ => return None,
        };
        needed.extend(hooks);
    }
    Some(needed)
}

fn any(steps: &[Step], is: &impl Fn(&Step) -> bool) -> bool {
    steps.iter().any(|step| is(step) || any(step.inner(), is))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::drill::plan::parse;

    #[test]
    fn required_hooks_follow_from_the_steps() {
        for (steps, needed) in [
            ("[{kill: leader}, {expect: writes}]", Some(vec!["kill", "start"])),
            ("[{repeat: {times: 2, steps: [{freeze: n1}, {wait: 1s}]}}]", Some(vec!["freeze", "thaw"])),
            ("[{cut: [n1, others]}, {heal: }]", Some(vec!["cut", "heal"])),
            ("[{cut: [n1, clients]}]", None),
            ("[{set-clock: {node: n1, off-by: -2h}}]", None),
            ("[{storm: {of: dead-letters, messages: 9, meanwhile: [{lose-disk: n1}]}}]", None),
        ] {
            let plan = parse("x", &format!("about: x\nsteps: {steps}")).unwrap();
            let found = plan.hooks().map(|hooks| hooks.into_iter().map(Hook::name).collect::<Vec<_>>());
            assert_eq!(found, needed, "{steps}");
        }
    }
}
