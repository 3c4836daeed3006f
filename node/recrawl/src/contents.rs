//! The contents of a page's [inventory](dolomedes_machine::command::inventory): what reconciliation needs to know of it.

#![expect(missing_docs, reason = "some names say it all")]

use xxhash_rust::xxh3::xxh3_64;

/// Half of a page's fingerprint or of an item's id. It keeps their order.
pub fn short(id: impl Into<u128>) -> u64 {
    (id.into() >> 64) as u64
}

/// Stands for an item's digest.
pub fn checksum(digest: &[u8]) -> u32 {
    xxh3_64(digest) as u32
}

/// How a page came to be requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum Origin {
    /// Through a link, a rule's request or the rules' `start`.
    Link = 0,
    /// As a seed of this or an earlier run.
    Seed = 1,
    /// As a sitemap in robots.txt.
    Robots = 2,
    Redirect = 3,
    /// Through a listing's next link or cursor.
    NextPage = 4,
    /// Through `paginate`, which does not know whether the page exists.
    Numbered = 5,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Contents {
    #[prost(string, tag = "1")]
    pub rules_version: String,
    #[prost(enumeration = "Origin", tag = "2")]
    pub origin: i32,
    /// The pages that it leads to. Unless a rule has a key, those that were known already may be missing.
    #[prost(fixed64, repeated, tag = "3")]
    pub links: Vec<u64>,
    /// The one of them that it redirects to.
    #[prost(fixed64, optional, tag = "4")]
    pub target: Option<u64>,
    /// One for each rule that has run.
    #[prost(message, repeated, tag = "5")]
    pub rules: Vec<RuleContents>,
    /// The ids of its items without a key, in a recrawl.
    #[prost(fixed64, repeated, tag = "6")]
    pub unkeyed: Vec<u64>,
    /// The rule whose listing it is or should be a page of. Empty for a sitemap.
    #[prost(string, optional, tag = "7")]
    pub listing: Option<String>,
    /// For a page that has failed, whether its request suggests a listing.
    #[prost(bool, tag = "8")]
    pub may_list: bool,
    /// A limit that the user has set keeps its listing from going on.
    #[prost(bool, tag = "9")]
    pub is_open: bool,
    /// It has too many items for their ids to be stored.
    #[prost(bool, tag = "10")]
    pub lacks_ids: bool,
    /// Earlier releases have left it empty for a page that was read whole and is no listing.
    #[prost(string, tag = "11")]
    pub url: String,
    /// Whether rules have made requests from it.
    #[prost(bool, tag = "12")]
    pub leads_on: bool,
    /// Whether robots.txt has kept the visit from making its request.
    #[prost(bool, tag = "13")]
    pub is_disallowed: bool,
    /// Whether it is the result of another method than GET, and so is never repeated for a doubt.
    #[prost(bool, tag = "14")]
    pub is_post: bool,
    /// Present for a page of a listing.
    #[prost(message, optional, tag = "15")]
    pub place: Option<Place>,
    /// Whether the server has refused it with status 401, 403 or 451.
    #[prost(bool, tag = "16")]
    pub is_refused: bool,
    /// Whether `--purpose` withholds it.
    #[prost(bool, tag = "17")]
    pub is_reserved: bool,
    /// Whether an `--exclude` that was added later has kept the visit from making its request.
    #[prost(bool, tag = "18")]
    pub is_excluded: bool,
    /// The round of the visit.
    #[prost(uint64, tag = "19")]
    pub round: u64,
    /// Whether the site had set cookies for it, in a crawl whose refreshes walk from the start.
    #[prost(bool, tag = "20")]
    pub has_cookies: bool,
    /// Whether it is a file whose download has failed, and that no later round would request by itself.
    #[prost(bool, tag = "21")]
    pub is_failed_download: bool,
}

/// Where a page is in its listing, and when it was read.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct Place {
    /// The hash of its request without the page number.
    #[prost(fixed64, tag = "1")]
    pub series: u64,
    #[prost(fixed64, optional, tag = "2")]
    pub next: Option<u64>,
    /// The number of entries that it states for the listing.
    #[prost(uint64, optional, tag = "3")]
    pub total: Option<u64>,
    #[prost(uint64, tag = "4")]
    pub round: u64,
    /// The worker that has read it, and its incarnation.
    #[prost(uint64, tag = "5")]
    pub worker: u64,
    #[prost(uint64, tag = "6")]
    pub epoch: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct RuleContents {
    #[prost(string, tag = "1")]
    pub name: String,
    /// Its items, including duplicates.
    #[prost(uint64, tag = "2")]
    pub items: u64,
    /// Those that `when` has left out.
    #[prost(uint32, tag = "3")]
    pub left_out: u32,
    /// For each field, the items that have a value.
    #[prost(uint32, repeated, tag = "4")]
    pub filled: Vec<u32>,
    #[prost(fixed64, repeated, tag = "5")]
    pub keys: Vec<u64>,
    /// The [`checksum`] of each of those items.
    #[prost(fixed32, repeated, tag = "6")]
    pub checksums: Vec<u32>,
    /// For a numbered page: whether it differs from the first, which shows that the site heeds the number.
    #[prost(bool, optional, tag = "7")]
    pub differs: Option<bool>,
    /// The page has the JSON list for its entries, but none in it.
    #[prost(bool, tag = "8")]
    pub is_empty_list: bool,
    /// The names for `filled`, if the rule does not declare its fields.
    #[prost(string, repeated, tag = "9")]
    pub names: Vec<String>,
    /// Absent from the inventories of earlier releases.
    #[prost(message, optional, tag = "10")]
    pub sample: Option<dolomedes_items::Sample>,
}
