"""A header with text beyond ASCII is sent as it was given, whoever gave it."""

import json

import pytest

from api.harness import serve
from kit import Response, Site, dolomedes, temporary_directory
from render.harness import LOCAL

TEXT = "München €"
# The test server reads and writes headers as Latin-1.
ON_THE_WIRE = TEXT.encode().decode("latin-1")


def crawl(site, directory, *flags):
    dolomedes("crawl", site.url("/"), *LOCAL, "--data-dir", directory / "data", "--out", directory / "out", *flags).finish()


@pytest.mark.parametrize(
    ("name", "flags"),
    [
        ("X-City", ["--header", f"X-City: {TEXT}"]),
        ("X-City", ["--middleware", json.dumps({"headers": {"X-City": TEXT}})]),
        ("User-Agent", ["--middleware", json.dumps({"user-agents": [TEXT]})]),
    ],
)
def test_from_an_option(name, flags):
    site = Site({"/": Response("Text")})
    crawl(site, temporary_directory(), *flags)
    assert [request.headers[name] for request in site.requests("/")] == [ON_THE_WIRE]


def test_from_the_api():
    site = Site({"/": Response("Text")})
    serve().call("POST", "/v1/scrape", {"url": site.url("/"), "headers": {"X-City": TEXT}}).ok()
    assert [request.headers["X-City"] for request in site.requests("/")] == [ON_THE_WIRE]


def test_from_the_site():
    site, directory = Site({"/": Response("Text", headers={"ETag": f'"{ON_THE_WIRE}"'})}), temporary_directory()
    for _ in range(2):
        crawl(site, directory, "--refresh")
    assert [request.headers["If-None-Match"] for request in site.requests("/")] == [None, f'"{ON_THE_WIRE}"']
