"""An OTLP receiver on loopback that shares no code with the exporters.

Prints its gRPC and HTTP endpoints as a JSON line, then one line for each span, log record and metric.
"""

import gzip
import json
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import grpc
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import ExportLogsServiceRequest
from opentelemetry.proto.collector.metrics.v1.metrics_service_pb2 import ExportMetricsServiceRequest
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest

from kit import Request, Response, Site

Row = dict[str, Any]
Decoder = Callable[[bytes], Iterator[Row]]
OUTPUT = threading.Lock()


def attributes(*owners: Any) -> Row:
    pairs = (pair for owner in owners for pair in owner.attributes)
    return {pair.key: getattr(pair.value, pair.value.WhichOneof("value")) for pair in pairs}


def spans(body: bytes) -> Iterator[Row]:
    for source in ExportTraceServiceRequest.FromString(body).resource_spans:
        for span in (span for scope in source.scope_spans for span in scope.spans):
            yield attributes(source.resource, span) | {
                "span": span.name,
                "trace": span.trace_id.hex(),
                "id": span.span_id.hex(),
                "parent": span.parent_span_id.hex(),
                "links": [link.trace_id.hex() for link in span.links],
            }


def logs(body: bytes) -> Iterator[Row]:
    for source in ExportLogsServiceRequest.FromString(body).resource_logs:
        for record in (record for scope in source.scope_logs for record in scope.log_records):
            yield attributes(source.resource, record) | {"log": record.body.string_value, "trace": record.trace_id.hex()}


def metrics(body: bytes) -> Iterator[Row]:
    for source in ExportMetricsServiceRequest.FromString(body).resource_metrics:
        for metric in (metric for scope in source.scope_metrics for metric in scope.metrics):
            total = sum(point.as_int + point.as_double for point in metric.sum.data_points)
            yield attributes(source.resource) | {"metric": metric.name, "sum": total}


def show(rows: Iterator[Row]) -> None:
    with OUTPUT:
        print("".join(json.dumps(row) + "\n" for row in rows), end="", flush=True)


def http_export(request: Request) -> Response:
    assert request.method == "POST"
    body = gzip.decompress(request.body) if request.headers["content-encoding"] == "gzip" else request.body
    show({"/v1/traces": spans, "/v1/logs": logs, "/v1/metrics": metrics}[request.path](body))
    return Response(content_type="application/x-protobuf")


def grpc_service(signal: str, decode: Decoder) -> grpc.GenericRpcHandler:
    def export(body: bytes, _context: grpc.ServicerContext) -> bytes:
        show(decode(body))
        return b""

    name = f"opentelemetry.proto.collector.{signal}.v1.{signal.title()}Service"
    return grpc.method_handlers_generic_handler(name, {"Export": grpc.unary_unary_rpc_method_handler(export)})


def main() -> None:
    services = [grpc_service("trace", spans), grpc_service("logs", logs), grpc_service("metrics", metrics)]
    grpc_server = grpc.server(ThreadPoolExecutor(4), services)
    grpc_port = grpc_server.add_insecure_port("127.0.0.1:0")
    grpc_server.start()
    ports = {"grpc": grpc_port, "http/protobuf": Site(default=http_export).port}
    print(json.dumps({protocol: f"http://127.0.0.1:{port}" for protocol, port in ports.items()}), flush=True)
    grpc_server.wait_for_termination()


if __name__ == "__main__":
    main()
