//! A site of numbered pages and products, so that counting shows whether a sink has each of them once.

use crate::{
    clickhouse::ClickHouse,
    site::{Reply, Request, Site},
};

const DOMAIN: &str = ".shop.test";
const HOSTS: usize = 24;
/// The pages form a tree with this many children per page.
const FAN_OUT: usize = 8;

/// Extracts the products.
pub const RULES: &str = "rules:
  - name: product
    each: {css: li}
    fields:
      number: {css: b, type: number}
      name: {css: q}
      tags: {css: i, all: true}
      added: {css: time, type: date}
";
/// The options with which a crawl covers the shop.
pub const OPTIONS: [&str; 6] = ["--scope", "any", "--traps", "off", "--rules-text", RULES];

/// Page N has the title N, and the products are numbered from 0 over all pages.
#[derive(Clone, Copy, Debug)]
pub struct Shop {
    /// The number of pages.
    pub pages: usize,
    /// Products per page.
    pub items: usize,
}

impl Shop {
    /// Serves the shop and returns the URL of its first page.
    pub fn install(self, site: &Site) -> String {
        site.hosts_under(DOMAIN, move |request: &Request| self.serve(request));
        site.url(&host(0), "/0")
    }

    /// The `--delay` with which a crawl takes at least about this long, however fast the machine is.
    pub fn delay_for(self, seconds: usize) -> String {
        (seconds * 1_000 * HOSTS / self.pages).to_string()
    }

    fn serve(self, request: &Request) -> Reply {
        let Ok(page) = request.path[1..].parse::<usize>() else { return Reply::not_found() };
        let link = |child| format!("<a href='{}/{child}'>more</a>", request.origin_of(&host(child)));
        let product = |number: usize| {
            let tags = "<i>new</i>".repeat(number % 3);
            format!("<li><b>{number}</b><q>=Größe, \"L\"</q>{tags}<time>2025-12-24</time></li>")
        };
        let links = (page * FAN_OUT + 1..self.pages).take(FAN_OUT).map(link);
        let body: String = (page * self.items..).take(self.items).map(product).chain(links).collect();
        Reply::html(format!("<meta charset=utf-8><title>{page}</title>{body}"))
    }

    /// Describes each table of `database` that does not have exactly one row for each page or product.
    pub fn differences(self, server: &ClickHouse, database: &str) -> Vec<String> {
        let compare = |(table, column, wanted): (&str, &str, usize)| {
            let count = |rows: &str| server.query(&format!("SELECT count() FROM {rows}"));
            let all = count(&format!("{database}.{table}"));
            let distinct = count(&format!(
                "(SELECT DISTINCT {column} FROM {database}.{table} WHERE {column} IS NOT NULL)"
            ));
            (all != wanted.to_string() || distinct != all)
                .then(|| format!("{table} has {all} rows, {distinct} of them distinct; expected {wanted}"))
        };
        let tables = [("pages", "title", self.pages), ("items_product", "number", self.pages * self.items)];
        tables.into_iter().filter_map(compare).collect()
    }
}

fn host(page: usize) -> String {
    format!("h{}{DOMAIN}", page % HOSTS)
}
