//! A browser's processes and its profile directory. Chromium exits when its pipe closes, so it cannot outlive the crawler.

use std::{
    fs::{self, File},
    io,
    path::Path,
    process::Stdio,
    sync::Once,
};

use rustix::process::{Pid, Signal, geteuid, kill_process_group};
use tokio::{
    io::AsyncReadExt as _,
    process::{Child, ChildStderr, ChildStdin, ChildStdout, Command},
};
use tokio_util::task::AbortOnDropHandle;

const PROFILE_PREFIX: &str = "dolomedes-browser-";
/// A file in the profile that its owner keeps locked.
const LOCK: &str = "OWNER";
/// The start of the browser's log, which explains a failed start.
const LOG_BYTES: u64 = 2 << 10;

/// Close the channels that bypass request interception: WebSocket, WebTransport, WebRTC, prefetching and the browser's own
/// services. Chromium and its headless shell each obey one of the WebRTC flags.
const NO_NETWORK: [&str; 5] = [
    "--host-resolver-rules=MAP * ~NOTFOUND",
    "--no-proxy-server",
    "--webrtc-ip-handling-policy=disable_non_proxied_udp",
    "--force-webrtc-ip-handling-policy=disable_non_proxied_udp",
    "--disable-background-networking",
];

const FLAGS: [&str; 17] = [
    "--headless",
    "--remote-debugging-pipe",
    "--no-first-run",
    "--no-default-browser-check",
    "--window-size=1280,800",
    "--hide-scrollbars",
    "--mute-audio",
    "--disable-gpu",
    "--disable-dev-shm-usage",
    "--disable-extensions",
    "--disable-component-update",
    "--disable-breakpad",
    "--disable-background-timer-throttling",
    "--disable-renderer-backgrounding",
    "--disable-back-forward-cache",
    // A page's `.local` names would otherwise be looked up by multicast.
    "--disable-features=MediaRouter,WebRtcHideLocalIpsWithMdns,Translate,SpareRendererForSitePerProcess",
    "--js-flags=--max-old-space-size=1024",
];

/// The browser reads commands from descriptor 3 and answers on 4.
const PLACE_DESCRIPTORS: &str = r#"exec "$0" "$@" 3<&0 4>&1 0</dev/null 1>/dev/null"#;

/// Dropping it kills all its processes and removes its profile.
pub(crate) struct Process {
    /// Never waited for before the drop, so that its number stays that of the process group.
    child: Child,
    log: AbortOnDropHandle<Vec<u8>>,
    _profile: tempfile::TempDir,
    _lock: File,
}

impl Process {
    /// Returns it with the two ends of its pipe.
    pub(crate) fn spawn(program: &Path) -> io::Result<(Self, ChildStdout, ChildStdin)> {
        static WARNED: Once = Once::new();
        if geteuid().is_root() {
            WARNED.call_once(|| {
                tracing::warn!(
                    "as root, the browser has no sandbox; render other people's pages as another user"
                )
            });
        }
        remove_abandoned_profiles();
        let profile = tempfile::Builder::new().prefix(PROFILE_PREFIX).tempdir()?;
        let lock = tempfile::NamedTempFile::new_in(&profile)?;
        lock.as_file().lock()?;
        let lock = lock.persist(profile.path().join(LOCK))?;
        let mut data_dir = std::ffi::OsString::from("--user-data-dir=");
        data_dir.push(profile.path());
        // The crawler's environment holds secrets, and its time zone and language differ between nodes.
        let kept = ["PATH", "LD_LIBRARY_PATH", "FONTCONFIG_FILE", "FONTCONFIG_PATH"];
        let mut child = Command::new("/bin/sh")
            .args(["-c", PLACE_DESCRIPTORS])
            .arg(program)
            .args(NO_NETWORK.iter().chain(&FLAGS))
            .arg(data_dir)
            .args(geteuid().is_root().then_some("--no-sandbox"))
            .env_clear()
            .envs(kept.into_iter().filter_map(|name| Some((name, std::env::var_os(name)?))))
            .envs([("TZ", "UTC"), ("LANG", "C.UTF-8")])
            .envs([("HOME", profile.path()), ("TMPDIR", profile.path())])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .process_group(0)
            .spawn()?;
        let (Some(input), Some(output), Some(log)) =
            (child.stdout.take(), child.stdin.take(), child.stderr.take())
        else {
            return Err(io::Error::other("its pipes are missing"));
        };
        let log = AbortOnDropHandle::new(tokio::spawn(start_of(log)));
        Ok((Self { child, log, _profile: profile, _lock: lock }, input, output))
    }

    fn kill(&self) {
        if let Some(group) = self.child.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
            // It fails only if they have all ended.
            let _ = kill_process_group(group, Signal::KILL);
        }
    }

    /// Ends the browser and returns what it printed first.
    pub(crate) async fn into_log(mut self) -> String {
        self.kill();
        let log = tokio::time::timeout(std::time::Duration::from_secs(2), &mut self.log).await;
        let log = log.ok().and_then(Result::ok).unwrap_or_default();
        String::from_utf8_lossy(&log).split_whitespace().collect::<Vec<_>>().join(" ")
    }

    /// The private resident memory of all its processes; 0 on a system without /proc.
    pub(crate) fn memory_bytes(&self) -> u64 {
        let (mut left, mut kib): (Vec<u32>, u64) = (self.child.id().into_iter().collect(), 0);
        while let Some(id) = left.pop() {
            let status = fs::read_to_string(format!("/proc/{id}/status")).unwrap_or_default();
            kib += crate::pool::number_after(&status, "RssAnon:").unwrap_or(0);
            for thread in fs::read_dir(format!("/proc/{id}/task")).into_iter().flatten().flatten() {
                let children = fs::read_to_string(thread.path().join("children")).unwrap_or_default();
                left.extend(children.split_whitespace().filter_map(|id| id.parse::<u32>().ok()));
            }
        }
        kib << 10
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Reads all of the log, so that the browser never blocks on it.
async fn start_of(mut log: ChildStderr) -> Vec<u8> {
    let mut start = Vec::new();
    // An error only shortens the log.
    let _ = (&mut log).take(LOG_BYTES).read_to_end(&mut start).await;
    let _ = tokio::io::copy(&mut log, &mut tokio::io::sink()).await;
    start
}

/// Removes the profiles that killed crawlers have left.
#[expect(clippy::disallowed_methods, reason = "directories with our lock file")]
fn remove_abandoned_profiles() {
    for entry in fs::read_dir(std::env::temp_dir()).into_iter().flatten().flatten() {
        let lock = entry.path().join(LOCK);
        if entry.file_name().to_string_lossy().starts_with(PROFILE_PREFIX)
            && lock.is_file()
            && File::open(lock).is_ok_and(|lock| lock.try_lock().is_ok())
        {
            // Another crawler may be doing the same.
            let _ = fs::remove_dir_all(entry.path());
        }
    }
}
