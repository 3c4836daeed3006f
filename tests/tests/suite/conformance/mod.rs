//! 25 numbered crawler edge cases. Each builds a small site, crawls it with the real binary, and checks the request log
//! and the output.

mod content;
mod links;
mod robots;
mod transport;
mod urls;
