"""The S3 sink and snapshots on a real store that checks signatures. `tests/run --long` runs it."""

import json
from contextlib import suppress
from pathlib import Path

from pyarrow.fs import FileSelector, S3FileSystem

from kit import Child, free_port, temporary_directory, wait_for, write_file
from render.harness import Crawl
from results.harness import RULES, Shop
from results.incidents import back_up_and_restore, use_store

WEED = Path.home() / ".cache/dolomedes-seaweedfs/bin/weed"
USER = {"name": "test", "credentials": [{"accessKey": "example", "secretKey": "example"}], "actions": ["Admin"]}


def start_store():
    names = [f"{part}.port{kind}" for part in ["master", "volume", "filer", "s3"] for kind in ["", ".grpc"]]
    ports = {name: free_port() for name in names}
    config = write_file("s3.json", json.dumps({"identities": [USER]}))
    flags = ["-ip=127.0.0.1", "-s3", f"-s3.config={config}", "-s3.port.iceberg=0", "-master.telemetry=false"]
    flags += ["-master.volumeSizeLimitMB=64", "-volume.max=50", *(f"-{name}={port}" for name, port in ports.items())]
    Child(WEED, "server", f"-dir={temporary_directory()}", *flags)
    url = f"http://127.0.0.1:{ports['s3.port']}"
    store = S3FileSystem(
        access_key="example", secret_key="example", endpoint_override=url, region="us-east-1", allow_bucket_creation=True
    )

    def create():
        with suppress(OSError):
            store.create_dir("bucket")
            return True

    wait_for("the bucket", create)
    return url, store


def test_the_sink_and_snapshots(monkeypatch):
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    url, store = start_store()
    use_store(monkeypatch, url)

    def read(prefix):
        files = store.get_file_info(FileSelector(f"bucket/{prefix}", recursive=True, allow_not_found=True))
        return {file.path: store.open_input_file(file.path).read() for file in files if file.is_file}

    shop = Shop()
    crawl = Crawl(*shop.seeds, "--rules-text", RULES, "--sink", "s3://bucket/crawl").run()
    assert b"".join(read("crawl/jsonl/items").values()) == (crawl.out / "items.jsonl").read_bytes()
    assert len(read("crawl/files")) == shop.size
    back_up_and_restore("s3://bucket/backups")
    assert not [name for name in read("backups") if name.endswith(".pack")]
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "wrong")
    assert "SignatureDoesNotMatch" in Crawl(*shop.seeds, "--sink", "s3://bucket/other").start().finish(None).stderr
