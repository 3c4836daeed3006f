//! After a real failure of fsync, a restart does not trust the page cache.

use std::{fs, path::Path, process::Command};

use dolomedes_storage::spool::{Spool, SpoolOptions};

const DIRECTORY: &str = "DOLOMEDES_FAILED_SYNC_TEST_DIR";
const NAME: &str = "failed_sync::a_spool_is_whole_after_a_failed_sync_a_restart_and_a_reboot_needs_root";

#[test]
fn a_spool_is_whole_after_a_failed_sync_a_restart_and_a_reboot_needs_root() {
    if let Some(dir) = std::env::var_os(DIRECTORY) {
        for sees_the_failure in [true, false] {
            let dir = Path::new(&dir).join(sees_the_failure.to_string());
            fs::create_dir(&dir).unwrap();
            fail_restart_and_reboot(&dir, sees_the_failure);
        }
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let mut child = Command::new("unshare");
    child.arg("--mount").arg(std::env::current_exe().unwrap()).args(["--exact", NAME]);
    let output = child.env(DIRECTORY, dir.path()).output().unwrap();
    assert!(String::from_utf8_lossy(&output.stdout).contains(" 1 passed"), "{output:?}");
}

/// A process that is killed during the sync does not see its failure.
fn fail_restart_and_reboot(dir: &Path, sees_the_failure: bool) {
    let shell = |script: &str| {
        let output = Command::new("sh").args(["-ec", script]).current_dir(dir).output().unwrap();
        assert!(output.status.success(), "{script}: {output:?}");
    };
    let options = SpoolOptions { buffer_bytes: 0, ..SpoolOptions::default() };
    let open = || Spool::open(&dir.join("disk/spool"), options).unwrap().0;
    let record = [7; 20_000];
    // A thin volume: its free blocks cannot be written while the pool is full.
    shell(
        "mkdir pool disk
         mount -t tmpfs -o size=40m,huge=never pool pool
         mkfs.ext4 -qF -b 4096 -E lazy_itable_init=0 pool/image 32M
         fallocate -l 32M pool/image
         mount -o loop pool/image disk
         fstrim disk",
    );
    let mut spool = open();
    // This ends on a block boundary, so that no part of the next write succeeds.
    spool.append(&record[..4_096 - 28 - 24]).unwrap();
    spool.sync().unwrap();
    shell("sync -f disk; ! cat /dev/zero >pool/ballast");
    spool.append(&record).unwrap();
    if sees_the_failure {
        assert!(spool.sync().is_err());
        // This evicts the file from the cache.
        shell("dd if=$(echo disk/spool/*.spool) iflag=nocache count=0");
    } else {
        shell("! sync disk/spool/*.spool");
    }
    drop(spool);

    shell("rm pool/ballast");
    let mut spool = open();
    spool.append(&record).unwrap();
    let synced = spool.sync().unwrap();
    drop(spool);
    shell("umount disk; mount -o loop pool/image disk");
    assert_eq!(open().last_seq(), synced);
}
