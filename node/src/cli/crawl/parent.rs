//! `crawl --parent`: for a program that runs the crawl and reads its files meanwhile, as the Python package does.

use std::{
    io::{self, Write as _},
    sync::Arc,
    time::Duration,
};

use dolomedes_crawl::crawl::Watch;

const POLL: Duration = Duration::from_millis(10);

/// Ends the process when its standard input closes, which is as safe as a crash.
pub(super) fn exit_with_parent() {
    std::thread::spawn(|| {
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        let _ = rustix::process::kill_process(rustix::process::getpid(), rustix::process::Signal::KILL);
    });
}

/// Prints an empty line once the output files are cut back to their committed records. From then on they only grow.
pub(super) async fn announce_output(watch: Arc<Watch>) {
    while !watch.has_output() {
        tokio::time::sleep(POLL).await;
    }
    // Without a reader, the process is about to end.
    let _ = writeln!(io::stdout());
}
