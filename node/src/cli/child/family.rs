//! Finds and signals the processes that a command has started.

use std::{collections::HashSet, fs, time::Duration};

use rustix::process::{Pid, Signal, kill_process, kill_process_group, test_kill_process};

/// Bounds the hunt for processes that fork as fast as they are killed, or that hang in the kernel.
const KILL_ROUNDS: usize = 100;

/// A command and the processes that stop with it.
#[derive(Clone, Debug)]
pub(super) struct Family {
    /// The command itself, which normally leads a process group.
    pub(super) leader: Option<Pid>,
    /// An environment variable that only this command was given. It finds the processes that have left the group and lost their
    /// parent, as daemons do. Without it, the family is just the group.
    pub(super) mark: Option<String>,
    /// The members found so far, with their start times. A child stays a member when its parent has died.
    known: HashSet<(Pid, u64)>,
}

/// A line of `/proc/PID/stat`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Process {
    id: Pid,
    parent: Option<Pid>,
    group: Option<Pid>,
    started: u64,
}

impl Family {
    pub(super) fn new(leader: Option<Pid>, mark: Option<String>) -> Self {
        Self { leader, mark, known: HashSet::new() }
    }

    /// Signals each member once, and returns whether a marked family has any.
    pub(super) fn signal(&mut self, signal: Signal) -> bool {
        // The search comes first, while children still have their parents.
        let members = self.members();

        // Signalling fails harmlessly for a process that has exited, and for a command that leads no group.
        if let Some(leader) = self.leader {
            let _ = kill_process_group(leader, signal);
        }
        for member in members.iter().filter(|member| member.group != self.leader) {
            let _ = kill_process(member.id, signal);
        }
        !members.is_empty()
    }

    /// Whether a marked family still has members.
    pub(super) fn is_alive(&mut self) -> bool {
        !self.members().is_empty()
    }

    /// Kills all members, and waits until they are gone.
    pub(super) fn kill(&mut self) {
        // The search takes long among many processes. Stopped ones do no more work, and remain their children's parents.
        if let Some(leader) = self.leader {
            let _ = kill_process_group(leader, Signal::STOP);
        }

        for _ in 0..KILL_ROUNDS {
            if !self.signal(Signal::KILL) {
                return;
            }
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    /// The running members that this user may signal.
    fn members(&mut self) -> Vec<Process> {
        let Some(mark) = &self.mark else { return Vec::new() };
        let (mut members, mut others): (Vec<_>, Vec<_>) = processes().partition(|process| {
            self.leader.is_some_and(|leader| process.id == leader || process.group == Some(leader))
                || self.known.contains(&(process.id, process.started))
                || has_variable(process.id, mark)
        });

        let mut next = 0;
        while let Some(parent) = members.get(next).map(|member| member.id) {
            members.extend(others.extract_if(.., |other| other.parent == Some(parent)));
            next += 1;
        }

        members.retain(|member| test_kill_process(member.id).is_ok());
        self.known = members.iter().map(|member| (member.id, member.started)).collect();
        members
    }
}

fn processes() -> impl Iterator<Item = Process> {
    fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(|entry| {
        let id = Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)?;
        parse(id, &String::from_utf8_lossy(&fs::read(entry.path().join("stat")).ok()?))
    })
}

/// `None` for a process that has exited. The fields are numbered in proc_pid_stat(5).
fn parse(id: Pid, stat: &str) -> Option<Process> {
    // The name, which is the second field, may have spaces and brackets.
    let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    let field = |number: usize| fields.get(number - 3).copied();
    let pid = |number| Pid::from_raw(field(number)?.parse().ok().filter(|raw| *raw > 0)?);

    // A process whose first thread has exited looks like a zombie while its other threads run.
    if matches!(field(3)?, "Z" | "X") && field(20)? == "1" {
        return None;
    }
    Some(Process { id, parent: pid(4), group: pid(5), started: field(22)?.parse().ok()? })
}

fn has_variable(id: Pid, name: &str) -> bool {
    let Ok(environment) = fs::read(format!("/proc/{}/environ", id.as_raw_nonzero())) else { return false };
    let mut entries = environment.split(|byte| *byte == 0);
    entries.any(|entry| entry.strip_prefix(name.as_bytes()).is_some_and(|rest| rest.starts_with(b"=")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_cannot_pose_as_other_fields() {
        let id = Pid::from_raw(7).unwrap();
        let line = |name: &str, state: &str, threads: u32| {
            format!("7 ({name}) {state} 5 6 6 0 -1 0 0 0 0 0 0 0 0 0 20 0 {threads} 0 4711 0")
        };
        let running = Some(Process { id, parent: Pid::from_raw(5), group: Pid::from_raw(6), started: 4711 });
        assert_eq!(parse(id, &line("sh", "S", 1)), running);
        assert_eq!(parse(id, &line("a) Z 1 (b", "R", 1)), running);
        assert_eq!(parse(id, &line("sh", "Z", 2)), running);
        assert_eq!(parse(id, &line("sh", "Z", 1)), None);
        assert_eq!(parse(id, "7 (sh) S 5"), None);
    }
}
