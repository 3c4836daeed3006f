"""Crawls websites with callbacks in Python. A crawl survives a crash, and running it again resumes it."""

import pkgutil

from ._callbacks import rule
from ._cluster import Cluster, Job
from ._crawl import Crawl, crawl
from ._errors import DolomedesError, IncompleteError, IncompleteWarning
from ._page import Page, Request
from ._results import Change, Document, Item, Summary
from ._scrape import scrape
from ._tables import to_arrow, to_pandas

# Stubs that are generated from the proto files are in `dolomedes/v1`, wherever their user keeps them.
__path__ = pkgutil.extend_path(__path__, __name__)

__all__ = [
    "Change",
    "Cluster",
    "Crawl",
    "Document",
    "DolomedesError",
    "IncompleteError",
    "IncompleteWarning",
    "Item",
    "Job",
    "Page",
    "Request",
    "Summary",
    "crawl",
    "rule",
    "scrape",
    "to_arrow",
    "to_pandas",
]
