//! The command line of Dolomedes, and what a program needs to crawl with a [`middleware`] of its own.
//!
//! Options and configurations gain fields in every release, so end their literals with `..Default::default()`.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

pub mod cli;
mod descriptors;

/// The options of a crawl and their validated form.
pub mod config {
    pub use dolomedes_crawl::config::CrawlConfig;
    pub use dolomedes_options::{CrawlOptions, JobOptions, NetworkOptions};

    /// Applies defaults and validates options.
    pub mod resolve {
        pub use dolomedes_crawl::config::resolve::resolve;
    }
}

/// Runs a crawl in this process.
pub mod crawl {
    pub use dolomedes_crawl::crawl::{End, Summary, Watch, run};
}

/// The chain that every request passes through.
///
/// ```
/// use dolomedes::middleware::{BoxFuture, Call, Middleware, Next, Reply};
///
/// struct Sign;
///
/// impl Middleware for Sign {
///     fn handle<'a>(&'a self, mut call: Call<'a>, next: Next<'a>) -> BoxFuture<'a, Reply> {
///         let length = call.request.url.as_str().len();
///         call.request.headers.insert("x-url-length", length.into());
///         next.run(call)
///     }
/// }
///
/// fn install(config: &mut dolomedes::config::CrawlConfig) {
///     config.network.middleware.push(Sign);
/// }
/// ```
pub mod middleware {
    pub use dolomedes_crawl::middleware::{BoxFuture, Call, Chain, Middleware, Next, Reply};
}
