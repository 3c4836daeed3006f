//! A node's disk as an ext4 image, which can lose power, fail, fill up or stall. Needs root. The mounts are private to this
//! process (see [`super::own_mounts`]).

use std::{
    fs::{self, File},
    io::{ErrorKind, Write as _},
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::Command,
};

use dolomedes_tests::say;

/// The size of an image.
const SIZE: &str = "640M";
/// `EXT4_IOC_SHUTDOWN` without flushing the journal: from now on nothing reaches the disk.
const SHUTDOWN: &str = "import fcntl,os,struct,sys; \
    fcntl.ioctl(os.open(sys.argv[1], os.O_RDONLY), 0x8004587D, struct.pack('I', 2))";
/// The error from `fsfreeze -u` on a filesystem that is not frozen.
const NOT_FROZEN: &str = "Invalid argument";
/// The file that fills the disk.
const BALLAST: &str = "ballast";

/// The active fault of a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// Writes fail until the disk is remounted.
    Dead,
    Full,
    Hung,
}

/// A mounted disk image.
#[derive(Debug)]
pub(super) struct Disk {
    image: PathBuf,
    mount: PathBuf,
    fault: Option<Fault>,
}

fn run(program: &str, args: &[&Path]) -> Result<String, String> {
    let mut words = program.split(' ');
    let mut command = Command::new(words.next().unwrap_or_default());
    // Keep Ctrl-C from reaching the command, so that the drill can clean up.
    command.process_group(0);
    let output = command.args(words).args(args).output().map_err(|error| format!("`{program}`: {error}"))?;
    match output.status.success() {
        true => Ok(String::from_utf8_lossy_owned(output.stdout)),
        false => Err(format!("`{program}`: {}", String::from_utf8_lossy(&output.stderr).trim())),
    }
}

impl Disk {
    /// Makes a disk and mounts it at `mount`.
    pub(super) fn new(mount: PathBuf) -> Result<Self, String> {
        let image = mount.with_extension("img");
        run(&format!("truncate -s {SIZE}"), &[&image])?;
        run("mkfs.ext4 -q -F", &[&image])?;
        fs::create_dir_all(&mount).map_err(|error| error.to_string())?;
        let disk = Self { image, mount, fault: None };
        disk.attach()?;
        Ok(disk)
    }

    fn attach(&self) -> Result<(), String> {
        run("mount -o loop,errors=remount-ro", &[&self.image, &self.mount]).map(drop)
    }

    /// Fails all further I/O and discards unsynced writes.
    pub(super) fn shut_down(&mut self) -> Result<(), String> {
        let output = Command::new("python3").args(["-c", SHUTDOWN]).arg(&self.mount).output();
        let output = output.map_err(|error| format!("python3: {error}"))?;
        if !output.status.success() {
            return Err(String::from_utf8_lossy_owned(output.stderr));
        }
        self.fault = Some(Fault::Dead);
        Ok(())
    }

    /// Triggers a filesystem error, which makes the kernel remount the disk read-only.
    pub(super) fn refuse_writes(&mut self) -> Result<(), String> {
        let device = run("findmnt -n -o SOURCE", &[&self.mount])?;
        let device = device.trim().rsplit('/').next().unwrap_or_default();
        let trigger = Path::new("/sys/fs/ext4").join(device).join("trigger_fs_error");
        fs::write(&trigger, "a drill\n").map_err(|error| format!("`{}`: {error}", trigger.display()))?;
        self.fault = Some(Fault::Dead);
        Ok(())
    }

    /// Uses up all free space.
    pub(super) fn fill(&mut self) -> Result<(), String> {
        self.fault = Some(Fault::Full);
        let free = run("df --output=avail -B1", &[&self.mount])?;
        let free = free.lines().last().unwrap_or_default().trim().to_owned();
        let ballast = self.mount.join(BALLAST);
        run(&format!("fallocate -l {free}"), &[&ballast])?;
        // Also fill the blocks reserved for root.
        let mut file = File::options().append(true).open(ballast).map_err(|error| error.to_string())?;
        let chunk = [0; 4096];
        loop {
            match file.write_all(&chunk).and_then(|()| file.flush()) {
                Ok(()) => {}
                Err(error) if error.kind() == ErrorKind::StorageFull => return Ok(()),
                Err(error) => return Err(error.to_string()),
            }
        }
    }

    /// Stalls all writes.
    pub(super) fn hang(&mut self) -> Result<(), String> {
        // Record the fault first, so that it is undone even if the command is interrupted.
        self.fault = Some(Fault::Hung);
        run("fsfreeze -f", &[&self.mount]).map(drop)
    }

    /// Ends a stall, if there is one.
    pub(super) fn wake(&mut self) {
        if self.fault == Some(Fault::Hung)
            && let Err(error) = self.repair()
        {
            say(format_args!("dolomedes-chaos: cannot unfreeze a disk: {error}"));
        }
    }

    /// Undoes the active fault. A dead disk is remounted, so its node must have exited.
    pub(super) fn repair(&mut self) -> Result<(), String> {
        match self.fault.take() {
            None => Ok(()),
            Some(Fault::Dead) => {
                run("umount", &[&self.mount])?;
                self.attach()
            }
            Some(Fault::Full) => fs::remove_file(self.mount.join(BALLAST)).map_err(|error| error.to_string()),
            Some(Fault::Hung) => match run("fsfreeze -u", &[&self.mount]) {
                Err(error) if !error.contains(NOT_FROZEN) => Err(error),
                _ => Ok(()),
            },
        }
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        self.wake();
        let _ = run("umount -l", &[&self.mount]);
    }
}
