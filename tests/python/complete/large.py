"""Bodies that are streamed to disk."""

import gzip
import hashlib
import json
import re
import signal
from itertools import count
from pathlib import Path

import pyarrow.fs
from moto.server import ThreadedMotoServer
from warcio.archiveiterator import ArchiveIterator

from kit import Handler, Site, cleanup, html
from render.harness import LOCAL, Crawl
from results.harness import ShopCluster
from results.incidents import use_store

MIB = 1 << 20
BLOCK = hashlib.shake_128(b"block").digest(MIB)
FIELDS = {"file": {"css": "a", "attr": "href", "type": "url", "download": True}}
RULES = json.dumps({"follow-only": True, "rules": [{"name": "page", "match": {"url": "/$"}, "fields": FIELDS}]})


def blocks(size, start=0):
    for number in range(start // MIB, size // MIB):
        yield (number.to_bytes(4) + BLOCK[4:])[max(0, start - number * MIB) :]


def sha1(pieces):
    digest = hashlib.sha1()
    for piece in pieces:
        digest.update(piece)
    return digest.hexdigest()


class FileHandler(Handler):
    def do_GET(self):
        site = self.server
        if self.path != "/file":
            return super().do_GET()
        if self.headers.get("If-None-Match"):
            self.send_response(304)
            return self.end_headers()
        ranged = re.match(r"bytes=(\d+)-", self.headers.get("Range", ""))
        start = int(ranged[1]) if ranged else 0
        site.starts.append(start)
        pieces, length = blocks(site.size, start), site.size - start
        self.send_response(206 if ranged else 200)
        if site.is_gzipped:
            pieces = [gzip.compress(b"".join(pieces), 0)]
            length = len(pieces[0])
            self.send_header("Content-Encoding", "gzip")
        if ranged:
            self.send_header("Content-Range", f"bytes {start}-{site.size - 1}/{site.size}")
        for name, value in {"Content-Type": "video/mp4", "ETag": '"1"', "Content-Length": length}.items():
            self.send_header(name, str(value))
        self.end_headers()
        limit = site.breaks.pop(0) if site.breaks else None
        for number, piece in zip(count(), pieces):
            if number == limit:
                self.close_connection = True
                return site.stalls and site.closed.wait()
            self.wfile.write(piece)


class FileSite(Site):
    """A page and its file. The responses end early after `breaks` MiB each, or stall there."""

    def __init__(self, mib, breaks=(), is_gzipped=False, stalls=False):
        super().__init__({"/": html("<a href=/file>Film</a>")})
        self.RequestHandlerClass = FileHandler
        self.size, self.breaks, self.is_gzipped, self.stalls = mib * MIB, list(breaks), is_gzipped, stalls
        self.starts = []
        self.sha1 = sha1(blocks(self.size))


def archived(files):
    """The SHA-1 of each response for the file. warcio checks the records' digests."""
    found = []
    for file in files:
        for record in ArchiveIterator(file, check_digests="raise"):
            if record.rec_type == "response" and record.rec_headers["WARC-Target-URI"].endswith("/file"):
                stream = record.content_stream()
                found.append(sha1(iter(lambda: stream.read(MIB), b"")))
    return found


def expect_whole(output, site):
    assert archived(path.open("rb") for path in output.out.glob("warc/*.warc.gz")) == [site.sha1]
    [item] = output.data("page")
    assert sha1([(output.out / item["file"]).read_bytes()]) == site.sha1


def command(site, *flags):
    return Crawl(site.url(), "--warc", "--max-body", "4GiB", "--rules-text", RULES, "--strict", *flags)


def attachments(crawl):
    return list(crawl.out.with_name("data").glob("spool/*.attachment*"))


def test_a_file_larger_than_any_record_is_archived_in_little_memory():
    site = FileSite(600)
    crawl = Crawl(site.url(), "--warc", "--max-body", "4GiB", "--strict", "--every", "1h")
    crawler = crawl.start()
    pages = crawl.out / "pages.jsonl"
    # An edit build takes up to 40 CPU-seconds for it, and a test may get only a third of a core.
    crawler.wait_for("the file", lambda: pages.exists() and "/file" in pages.read_text(), timeout=240)
    peak = re.search(r"VmHWM:\s*(\d+) kB", Path(f"/proc/{crawler.process.pid}/status").read_text())[1]
    crawler.process.send_signal(signal.SIGTERM)
    crawler.finish(None)
    assert int(peak) < 300 << 10
    assert archived(path.open("rb") for path in crawl.out.glob("warc/*.warc.gz")) == [site.sha1]
    assert crawl.record(site.url("/file"))["bytes_decoded"] == site.size
    assert attachments(crawl) == []


def test_a_broken_or_encoded_download_gives_the_same_file():
    digests = set()
    for options in [{}, {"breaks": [2, 20, 1]}, {"is_gzipped": True}, {"breaks": [20], "stalls": True}]:
        site = FileSite(42, **options)
        crawl = command(site, "--idle-timeout", "2s").run()
        expect_whole(crawl, site)
        assert site.starts.count(0) == 1, options
        digests.add(crawl.record(site.url("/file"))["digest"])
    assert len(digests) == 1


def test_the_limit_holds_across_parts_and_is_a_shortfall():
    site = FileSite(42, breaks=[20])
    crawl = Crawl(site.url("/file"), "--max-body", "30MiB").run()
    record = crawl.record(site.url("/file")).has(bytes_decoded=30 * MIB, truncated=True)
    assert [it["kind"] for it in record["shortfalls"]] == ["body_too_large"]


def test_a_crash_leaves_nothing_behind_and_a_refresh_is_conditional():
    site = FileSite(24, breaks=[20], stalls=True)
    crawl = Crawl(site.url("/file"), "--warc", "--max-body", "1GiB")
    crawler = crawl.start()
    crawler.wait_for("a part of the file", lambda: attachments(crawl))
    crawler.kill()
    crawl.run().run("--refresh")
    assert [record["status"] for record in crawl.records()] == [200, 304]
    assert archived(path.open("rb") for path in crawl.out.glob("warc/*.warc.gz")) == [site.sha1]
    assert attachments(crawl) == []


def test_s3_gets_the_file_and_the_archive_in_parts(monkeypatch):
    server = ThreadedMotoServer("127.0.0.1", 0, verbose=False)
    server.start()
    cleanup.callback(server.stop)
    url = f"http://127.0.0.1:{server.get_host_and_port()[1]}"
    keys = {"access_key": "example", "secret_key": "example"}
    store = pyarrow.fs.S3FileSystem(**keys, endpoint_override=url, region="us-east-1", allow_bucket_creation=True)
    store.create_dir("bucket")
    use_store(monkeypatch, url)
    site = FileSite(20)
    [item] = command(site, "--sink", "s3://bucket/crawl").run().data("page")
    assert sha1([store.open_input_file(f"bucket/crawl/{item['file']}").read()]) == site.sha1
    files = store.get_file_info(pyarrow.fs.FileSelector("bucket/crawl/warc"))
    assert archived(store.open_input_file(file.path) for file in files if file.extension == "gz") == [site.sha1]


def test_a_job_keeps_the_file_when_its_node_is_lost():
    site, cluster = FileSite(20), ShopCluster(3)
    flags = ["--warc", "--max-body", "1GiB", "--rules-text", RULES, "--delay", "0", "--wait"]
    cluster("job", "submit", "--name", "shop", "--seed", site.url(), *LOCAL, *flags)
    cluster.lose(cluster.fullest())
    expect_whole(cluster.export(), site)
    assert site.starts == [0]
