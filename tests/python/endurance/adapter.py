"""An APIService for external metrics. It stands in for Prometheus and its adapter, and serves `max(NAME)` over the nodes."""

import ssl
import time

from endurance.control_plane import ControlPlane
from kit import NOT_FOUND, Node, Request, Response, Site, json_response, wait_for

GROUP, VERSION = "external.metrics.k8s.io", "v1beta1"
API = f"{GROUP}/{VERSION}"


class Adapter(Site):
    def __init__(self, kubernetes: ControlPlane, nodes: list[Node]):
        self.kubernetes, self.nodes = kubernetes, nodes
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.tls.load_cert_chain(kubernetes.certificate, kubernetes.key)
        resource = {"name": "*", "namespaced": True, "kind": "ExternalMetricValueList", "verbs": ["get"]}
        discovery = {"apiVersion": "v1", "kind": "APIResourceList", "groupVersion": API, "resources": [resource]}
        super().__init__({f"/apis/{API}": json_response(discovery)}, default=self.answer)

    def answer(self, request: Request) -> Response:
        parent, _, name = request.path.rpartition("/")
        if parent != f"/apis/{API}/namespaces/default":
            return NOT_FOUND
        values = [value for node in self.nodes for value in node.metric(name)]
        if not values:
            return NOT_FOUND
        item = {"metricName": name, "timestamp": time.strftime("%FT%TZ", time.gmtime()), "value": f"{max(values):.0f}"}
        return json_response({"apiVersion": API, "kind": "ExternalMetricValueList", "items": [item]})

    def register(self) -> None:
        host, port = self.server_address
        service = {"metadata": {"name": "adapter"}, "spec": {"type": "ExternalName", "externalName": host}}
        self.kubernetes.call("POST", "/api/v1/namespaces/default/services", service)
        spec = {
            "group": GROUP,
            "version": VERSION,
            "service": {"namespace": "default", "name": "adapter", "port": port},
            "insecureSkipTLSVerify": True,
            "groupPriorityMinimum": 100,
            "versionPriority": 100,
        }
        api_service = {"metadata": {"name": f"{VERSION}.{GROUP}"}, "spec": spec}
        self.kubernetes.call("POST", "/apis/apiregistration.k8s.io/v1/apiservices", api_service)
        wait_for("the APIService", lambda: self.kubernetes.serves(f"/apis/{API}"))
