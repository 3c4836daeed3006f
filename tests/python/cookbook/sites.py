"""Serves the cookbook's seven sites on loopback. Prints `listening PORT` and runs until stdin closes."""

import argparse
import asyncio
import sys
from functools import partial
from http import HTTPStatus
from urllib.parse import urlsplit

from handlers import catalog, gallery, graphql, members, news, shopify, stores
from web import NOT_FOUND, Handler, Request, Response, fields


def routes(scale: int) -> dict[str, Handler]:
    """The handlers, by the first segment of the path."""
    return {
        "robots.txt": lambda _: Response(200, b"User-agent: *\nDisallow:\n"),
        "catalog": catalog.Catalog(scale).handle,
        "shopify": shopify.handle,
        "stores": stores.handle,
        "graphql": graphql.handle,
        "news": news.handle,
        "members": members.Members().handle,
        "gallery": gallery.handle,
    }


async def read_request(reader: asyncio.StreamReader) -> Request:
    first, *lines = (await reader.readuntil(b"\r\n\r\n")).decode("latin-1").split("\r\n")[:-2]
    method, target, _ = first.split(" ")
    headers = {name.lower(): value.strip() for name, value in (line.split(":", 1) for line in lines)}
    if "transfer-encoding" in headers:
        raise ValueError("a request body needs Content-Length")
    body = await reader.readexactly(int(headers.get("content-length", 0)))
    url = urlsplit(target)
    return Request(method, url.path, fields(url.query), headers, body)


def serialize(response: Response, with_body: bool = True) -> bytes:
    headers = {"Content-Type": response.content_type, "Content-Length": len(response.body), **response.headers}
    lines = [f"HTTP/1.1 {response.status} {HTTPStatus(response.status).phrase}"]
    lines += [f"{name}: {value}" for name, value in headers.items()]
    return "\r\n".join([*lines, "", ""]).encode() + (response.body if with_body else b"")


async def converse(
    sites: dict[str, Handler], log: bool, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
) -> None:
    try:
        while True:
            try:
                request = await read_request(reader)
            except (ValueError, asyncio.LimitOverrunError) as error:
                writer.write(serialize(Response(400, str(error).encode(), headers={"Connection": "close"})))
                return
            if log:
                print(request.method, request.path, flush=True)
            handler = sites.get(request.path[1:].partition("/")[0])
            writer.write(serialize(handler(request) if handler else NOT_FOUND, request.method != "HEAD"))
            await writer.drain()
            if request.headers.get("connection", "").lower() == "close":
                return
    except (asyncio.IncompleteReadError, asyncio.CancelledError, ConnectionError):
        pass  # The client has gone, or the server is stopping.
    finally:
        writer.close()


async def serve(scale: int, log: bool) -> None:
    server = await asyncio.start_server(partial(converse, routes(scale), log), "127.0.0.1", 0, backlog=1024)
    print("listening", server.sockets[0].getsockname()[1], flush=True)
    await asyncio.to_thread(sys.stdin.buffer.read)
    server.close()


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--scale", type=int, default=1, help="multiplies the size of the catalog")
    parser.add_argument("--log", action="store_true", help="prints a line for each request")
    asyncio.run(serve(**vars(parser.parse_args())))
