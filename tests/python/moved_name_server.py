"""Starts a crawl with a wrong name server, and corrects resolv.conf once it has warned. Run it in namespaces of its own."""

import argparse
import asyncio
import os
import sys
import tempfile
from pathlib import Path

from open_web import prepare
from open_web_servers import Web


async def main(binary):
    web = Web(pages=1, page_kb=1, addresses=1, dns_rate=None)
    await web.start(prepare(argparse.Namespace(hosts=1, link_mbit=None)))
    Path("resolv.conf").write_text("nameserver 127.0.0.99\n")
    flags = "crawl --seeds seeds.txt --allow-net 127.0.0.0/8 --ca-file ca.pem --max-attempts 3 --json --strict"
    crawler = await asyncio.create_subprocess_exec(binary, *flags.split(), stderr=asyncio.subprocess.PIPE)
    await crawler.stderr.readuntil(b"cannot be reached")
    Path("resolv.conf").write_text("nameserver 127.0.0.1\n")
    print((await crawler.stderr.read()).decode(), file=sys.stderr)
    return await crawler.wait()


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as directory:
        os.chdir(directory)
        sys.exit(asyncio.run(main(sys.argv[1])))
