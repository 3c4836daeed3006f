"""A real Kubernetes control plane without nodes, and a client for it. `.ci/setup k8s` installs its programs."""

import json
import secrets
import ssl
from contextlib import closing, suppress
from http.client import HTTPSConnection
from pathlib import Path

from kit import TIMEOUT, Child, free_port, temporary_directory, write_file
from render.harness import Json

PROGRAMS = Path.home() / ".cache/dolomedes-kubernetes/bin"


class ControlPlane:
    def __init__(self) -> None:
        directory = temporary_directory()
        self.key, self.certificate = directory / "key.pem", directory / "certificate.pem"
        request = "req -x509 -newkey rsa:2048 -nodes -subj /CN=test -addext subjectAltName=IP:127.0.0.1"
        Child("openssl", *request.split(), "-keyout", self.key, "-out", self.certificate).finish()
        self.tls = ssl.create_default_context(cafile=self.certificate)
        self.token = secrets.token_hex()
        self.port = free_port()
        self.config = self.write_config()
        self.start_api_server(self.start_etcd(free_port(), free_port()))
        self.controllers = Child(
            PROGRAMS / "kube-controller-manager",
            f"--kubeconfig={self.config}",
            "--controllers=deployment,replicaset,horizontalpodautoscaling,serviceaccount",
            "--leader-elect=false",
            "--secure-port=0",
        )

    def write_config(self) -> Path:
        cluster = {"server": f"https://127.0.0.1:{self.port}", "certificate-authority": str(self.certificate)}
        config = {
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }
        return write_file("kubeconfig", json.dumps(config))

    def start_etcd(self, client_port: int, peer_port: int) -> str:
        url = f"http://127.0.0.1:{client_port}"
        Child(
            PROGRAMS / "etcd",
            f"--data-dir={temporary_directory()}",
            f"--listen-client-urls={url}",
            f"--advertise-client-urls={url}",
            f"--listen-peer-urls=http://127.0.0.1:{peer_port}",
        )
        return url

    def start_api_server(self, etcd: str) -> None:
        tokens = write_file("tokens.csv", f"{self.token},test,test,system:masters\n")
        server = Child(
            PROGRAMS / "kube-apiserver",
            f"--etcd-servers={etcd}",
            "--bind-address=127.0.0.1",
            "--advertise-address=127.0.0.1",
            "--endpoint-reconciler-type=none",  # The others refuse a loopback address.
            f"--secure-port={self.port}",
            f"--tls-cert-file={self.certificate}",
            f"--tls-private-key-file={self.key}",
            f"--token-auth-file={tokens}",
            "--service-account-issuer=test",
            f"--service-account-key-file={self.key}",
            f"--service-account-signing-key-file={self.key}",
            "--service-cluster-ip-range=10.0.0.0/24",
        )
        server.wait_for("the API server", lambda: self.serves("/readyz") and self.serves("/api/v1/namespaces/default"))

    def send(self, method: str, path: str, body: Json | None = None) -> tuple[int, bytes]:
        content_type = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": content_type}
        with closing(HTTPSConnection("127.0.0.1", self.port, context=self.tls, timeout=TIMEOUT)) as connection:
            connection.request(method, path, body and json.dumps(body), headers)
            response = connection.getresponse()
            return response.status, response.read()

    def serves(self, path: str) -> bool:
        with suppress(ConnectionError):
            return self.send("GET", path)[0] == 200
        return False

    def call(self, method: str, path: str, body: Json | None = None) -> Json:
        status, reply = self.send(method, path, body)
        assert status < 300, f"{method} {path}: {reply!r}"
        return json.loads(reply)

    def kubectl(self, *arguments: object) -> str:
        flags = [f"--kubeconfig={self.config}", f"--cache-dir={self.config.parent}"]
        return Child(PROGRAMS / "kubectl", *flags, *arguments).finish().stdout
