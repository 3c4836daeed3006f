"""One bad request or one broken program does not take the API away from others."""

import shutil

import pytest

from kit import Site, contains, equal, html, temporary_directory

from .harness import serve

PLAIN = html("<p>Plain text</p>")
SHELL = html('<div id="app"></div><script>app.textContent = "From a " + "script"</script>')


def rules(template):
    return {"rules": [{"name": "item", "fields": {"value": {"template": template}}}]}


def programs(**scripts):
    """A directory for PATH with only these shell scripts."""
    directory = temporary_directory()
    for name, script in scripts.items():
        path = directory / name.replace("_", "-")
        path.write_text(f"#!/bin/sh\n{script}\n")
        path.chmod(0o755)
    return directory


STUB = "echo 'the snap is not installed' >&2; exit 1"


@pytest.mark.parametrize("template", ["{{ " + "1+" * 10_000 + "1 }}", "{{ " + "not " * 50_000 + "1 }}"], ids=["sum", "not"])
def test_a_deep_template_is_refused(template):
    api, site = serve(), Site({"/": PLAIN})
    api.scrape(site.url(), rules=rules(template)).refused(400, "over 4,000")
    api.call("POST", "/v2/batch/scrape", {"urls": [site.url()], "rules": rules(template)}).refused(400, "over 4,000")
    contains(api.scrape(site.url()).ok()["data"]["markdown"], "Plain text")


def test_a_template_that_needs_all_memory_fails_only_its_field():
    api, site = serve(), Site({"/": PLAIN})
    huge = rules("{{ [url] | tojson(indent=10**10) }}")
    contains(api.scrape(site.url(), rules=huge).text, "too large")
    job = api.call("POST", "/v2/batch/scrape", {"urls": [site.url()], "rules": huge}).ok()["id"]
    equal(api.finished(job).status, "completed")
    [item], _ = api.stream(f"/v1/jobs/{job}/items")
    contains(str(item), "too large")


def test_plain_requests_need_no_working_browser():
    api = serve(browser=True, environment={"PATH": str(programs(chromium_browser=STUB))})
    site = Site({"/": PLAIN, "/shell": SHELL})
    job = api.client.start_crawl(site.url()).id
    equal(api.finished(job).status, "completed")
    contains(api.get(f"/v2/crawl/{job}")["warning"], "without running their scripts", "the snap is not installed")
    equal(api.scrape(site.url()).ok()["data"].get("warning"), None)
    contains(api.scrape(site.url("/shell")).ok()["data"]["warning"], "not rendered", "the snap is not installed")
    api.scrape(site.url("/shell"), render="always").refused(400, "the snap is not installed")
    log = api.stderr
    equal(log.count("without running their scripts"), 1)


def test_the_next_browser_is_tried():
    real = f'PATH=/usr/bin:/bin exec {shutil.which("chromium-headless-shell")} "$@"'
    path = programs(chromium_headless_shell=STUB, chromium=real)
    api, site = serve(browser=True, environment={"PATH": str(path)}), Site({"/": SHELL})
    contains(api.scrape(site.url()).ok()["data"]["markdown"], "From a script")
    contains(api.stderr, "the snap is not installed")
