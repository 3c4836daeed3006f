"""Nodes, clusters and local sites for tests, drills and benchmarks. It needs only Linux and the standard library."""

from .checks import TIMEOUT, contains, each_once, equal, wait_for
from .child import Child, binary, dolomedes, output_of, use_binary
from .cluster import Cluster
from .node import HTTP, Node
from .process_tree import Process, cpu_seconds, descendants, process_status
from .resources import cleanup, free_port, temporary_directory, write_file
from .routes import CORS, NOT_FOUND, Gate, Request, Response, Route, html, json_response, links, redirect
from .site import Handler, Site
from .watchdog import start_watchdog, watched_group

__all__ = [
    "CORS", "Child", "Cluster", "Gate", "HTTP", "Handler", "NOT_FOUND", "Node", "Process", "Request", "Response",
    "Route", "Site", "TIMEOUT", "binary", "cleanup", "contains", "cpu_seconds", "descendants", "dolomedes",
    "each_once", "equal", "free_port", "html", "json_response", "links", "output_of", "process_status", "redirect",
    "start_watchdog", "temporary_directory", "use_binary", "wait_for", "watched_group", "write_file",
]  # fmt: skip
