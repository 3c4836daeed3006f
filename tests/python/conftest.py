"""Gives the tests their binary, and ends the servers and processes of each one."""

import os

import pytest

from api import harness as api
from render import harness as render


def pytest_addoption(parser):
    parser.addoption("--site", metavar="URL", help="compare the API with `crawl` on this loopback site instead")


def pytest_configure(config):
    if not os.access(os.environ.get("DOLOMEDES_BIN", ""), os.X_OK):
        raise pytest.UsageError("DOLOMEDES_BIN is not a program; use `tests/run --python`")
    api.settings.binary = os.environ["DOLOMEDES_BIN"]
    api.settings.site = config.getoption("site")
    for name in list(os.environ):
        if name.lower().endswith("_proxy") or name.startswith(("FIRECRAWL_", "DOLOMEDES_TOKEN")):
            del os.environ[name]


def pytest_collection_modifyitems(config, items):
    has_site = bool(config.getoption("site"))
    items[:] = [item for item in items if item.name.startswith("test_site_") == has_site]
    if has_site:
        for item in items:
            # They have a deadline of their own, which suits a large site.
            item.add_marker(pytest.mark.timeout(0))


@pytest.fixture(autouse=True)
def cleanup():
    with api.cleanup, render.cleanup:
        yield
