//! The `dolomedes` binary: allocator, crash policy, exit code. Everything else is in the library.

use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    // A panic can leave shared state half updated, and continuing could lose or repeat work. The process aborts, and
    // the next start recovers as from a crash.
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        report(panic);
        // Extraction shares no state, and its pool reports the failure on the page.
        if std::thread::current().name() == Some(dolomedes_rules::EXTRACTION_THREAD) {
            return;
        }
        eprintln!(
            "dolomedes: internal error, stopping; nothing acknowledged is lost, run the same command to resume"
        );
        std::process::abort();
    }));
    dolomedes::cli::main()
}
