"""Serves DIR/www over HTTP/3 with aioquic, and prints its port. DIR also holds cert.pem and key.pem."""

import asyncio
import mimetypes
import sys
from pathlib import Path

from aioquic.asyncio import QuicConnectionProtocol
from aioquic.asyncio.server import QuicServer
from aioquic.h3.connection import H3Connection
from aioquic.h3.events import HeadersReceived
from aioquic.quic.configuration import QuicConfiguration
from aioquic.quic.events import ProtocolNegotiated, QuicEvent

DIR = Path(sys.argv[1])
FILES = {f"/{file.name}": file.read_bytes() for file in (DIR / "www").iterdir()}


class Files(QuicConnectionProtocol):
    http: H3Connection | None = None

    def quic_event_received(self, event: QuicEvent) -> None:
        if isinstance(event, ProtocolNegotiated):
            self.http = H3Connection(self._quic)
        if self.http is None:
            return
        for request in self.http.handle_event(event):
            if isinstance(request, HeadersReceived):
                path = dict(request.headers)[b":path"].decode()
                status = b"200" if path in FILES else b"404"
                kind = mimetypes.guess_type(path)[0] or "text/plain"
                self.http.send_headers(request.stream_id, [(b":status", status), (b"content-type", kind.encode())])
                self.http.send_data(request.stream_id, FILES.get(path, b""), end_stream=True)


async def main() -> None:
    config = QuicConfiguration(is_client=False, alpn_protocols=["h3"])
    config.load_cert_chain(DIR / "cert.pem", DIR / "key.pem")
    transport, _ = await asyncio.get_running_loop().create_datagram_endpoint(
        lambda: QuicServer(configuration=config, create_protocol=Files), local_addr=("127.0.0.1", 0)
    )
    print(transport.get_extra_info("sockname")[1], flush=True)
    await asyncio.Event().wait()


asyncio.run(main())
