"""A marker in each kind of credential reaches no output, no log and no unencrypted request."""

import base64
import gzip
import json
import random

import pytest
from warcio.archiveiterator import ArchiveIterator

from harm.members import GREETING, Members, login
from kit import Site, dolomedes, html, links, write_file
from render.harness import Crawl

KINDS = ["seed", "header", "cookie", "basic-auth", "bearer-token", "headers", "cookies-file", "login", "form", "json"]


class EncryptedMembers(Members):
    def __init__(self, password):
        self.certificate = self.encrypt()
        super().__init__(password=password)


def arguments(kind, marker, url):
    def step(value):
        return [url, "--middleware", json.dumps({"hosts": "a.test", kind: value})]

    start = [{"url": f"{url}login" if kind == "form" else url, kind: {"user": "reader", "password": marker}}]
    rules = json.dumps({"start": start, "rules": [{"name": "page", "fields": {"title": {"css": "title"}}}]})
    return {
        "seed": [url.replace("//", f"//reader:{marker}@"), "--credentials-host", "a.test"],
        "header": [url, "--header", f"X-Api-Key: {marker}", "--credentials-host", "*.test"],
        "cookie": [url, "--header", f"Cookie: session={marker}", "--credentials-host", "a.test"],
        "basic-auth": step(f"reader:{marker}"),
        "bearer-token": step(marker),
        "headers": step({"X-Token": marker}),
        "cookies-file": step(str(write_file("cookies.txt", f"a.test\tFALSE\t/\tFALSE\t0\tsession\t{marker}\n"))),
        "login": [url, *login(marker)],
    }.get(kind) or ["--rules", write_file("rules.yaml", rules)]


def received(site):
    return "".join(f"{request.query}{request.headers}{request.body}" for request in site.log)


@pytest.mark.parametrize("kind", KINDS)
def test_a_credential_reaches_only_its_site(kind, monkeypatch):
    monkeypatch.setenv("DOLOMEDES_LOG", "dolomedes=trace")
    marker = random.Random(kind).randbytes(12).hex()
    forms = [marker, base64.b64encode(f"reader:{marker}".encode()).decode()]
    site, plain = EncryptedMembers(marker), Site(default=html("Old"))
    session = {"Set-Cookie": f"session={marker}; Path=/"}
    site.routes["/"] = html(GREETING + links(plain.url("/old", "a.test")), headers=session)
    options = ["--ca-file", site.certificate, "--scope", "any", "--warc", "--skipped", "--sink", "csv"]
    job = Crawl(*arguments(kind, marker, site.url("/", "a.test").replace("http", "https")), *options)
    run = job.start().finish()
    dolomedes("report", job.out).finish()

    assert any(form in received(site) for form in forms) and plain.requests("/old")
    assert "is not encrypted" in run.stderr
    places = {"terminal": run.stdout + run.stderr, "plain HTTP": received(plain)}
    for path in filter(lambda path: path.is_file(), job.out.rglob("*")):
        places[path.name] = str(gzip.decompress(path.read_bytes()) if path.suffix == ".gz" else path.read_bytes())
    assert [name for name, text in places.items() if any(form in text for form in forms)] == []
    with open(job.out / "warc/dolomedes-00001.warc.gz", "rb") as archive:
        bodies = [record.content_stream().read() for record in ArchiveIterator(archive, check_digests="raise")]
    assert any(GREETING.encode() in body for body in bodies)


def test_a_host_that_is_named_with_http_gets_the_credentials():
    site = Site(default=html("Page"))
    site.routes["/"] = html(links(site.url("/page", "a.test")))
    Crawl(site.url(), "--scope", "any", "--header", "X-Token: 1", "--credentials-host", "http://*.test").run()
    assert site.requests("/page")[0].headers["X-Token"] == "1"
