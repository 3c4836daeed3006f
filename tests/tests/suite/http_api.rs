//! `serve` and the HTTP API, with Firecrawl's clients, a fuzzer and a browser. The cases are in tests/python.

use crate::rendering::run;

#[test]
fn clients_scrape_map_and_crawl_needs_python_needs_servers() {
    run("firecrawl", "python/api/cases.py");
}

#[test]
fn the_openapi_document_holds_and_webhooks_arrive_needs_python() {
    run("schemathesis", "python/api/contract.py");
}

#[test]
fn the_dashboard_runs_a_crawl_needs_python_needs_servers() {
    run("selenium", "python/dashboard_run.py");
}
