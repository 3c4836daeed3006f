"""A cluster in an operator's hands, and a shop on several hosts."""

import hashlib
import json
import os
import re
import shutil
import signal

from render.harness import LOCAL, Output, Response, Server, dolomedes, html, temporary_directory, wait_for

FIELDS = {"sku": {"css": "b"}, "photo": {"css": "img", "attr": "src", "type": "url", "download": True}}
RULES = json.dumps({"rules": [{"name": "product", "each": {"css": "li"}, "key": ["sku"], "fields": FIELDS}]})


class Node:
    def __init__(self, *flags, data=None):
        self.data = data or temporary_directory() / "data"
        self.start("--listen", "127.0.0.1:0", *flags)

    def start(self, *flags):
        self.child = dolomedes("node", "--insecure", "--data-dir", self.data, *flags)
        found = self.child.wait_for(
            "its start", lambda: re.search(r"node (\d+) of cluster .* advertised at (\S+)\n", self.child.stderr)
        )
        self.id, self.address = int(found[1]), found[2]

    def kill(self):
        self.child.close()

    def restart(self, *flags):
        self.kill()
        self.start("--listen", "127.0.0.1:0", *flags)

    def files(self, pattern="*/out/pages.jsonl"):
        return [path for path in (self.data / "jobs").glob(pattern) if path.is_file() and path.stat().st_size]

    def image(self):
        """A copy of its disk at one instant."""
        self.child.process.send_signal(signal.SIGSTOP)
        os.waitpid(self.child.process.pid, os.WUNTRACED)
        copy = shutil.copytree(self.data, temporary_directory() / "data")
        self.child.process.send_signal(signal.SIGCONT)
        return copy


class Cluster:
    def __init__(self, size, *flags, data=None):
        self.nodes = [Node(*flags, data=data)]
        for _ in range(size - 1):
            self.add()
        self("cluster", "placement", "--wait")

    def up(self):
        return [node for node in self.nodes if node.child.is_running()]

    def add(self):
        self.nodes.append(Node("--join", self.up()[0].address))

    def start(self, *command):
        return dolomedes(*command, "--insecure", "--to", ",".join(node.address for node in self.up()))

    def __call__(self, *command, code=0):
        return self.start(*command).finish(code)

    def json(self, *command, code=0):
        done = self(*command, "--json", code=code)
        assert done.stdout, done.stderr
        return json.loads(done.stdout)

    def submit(self, shop, *flags, delay=0, name="shop"):
        return self.json("job", "submit", "--name", name, "--seed", *shop.seeds, *LOCAL, "--delay", delay, *flags)

    def export(self, *flags, code=0, into=None):
        output = into or Output()
        output.stderr = self("job", "export", "shop", "--out", output.out, *flags, code=code).stderr
        return output

    def fullest(self):
        return max(self.up(), key=lambda node: sum(path.stat().st_size for path in node.files()))

    def lose(self, node, *flags):
        """The node and its disk are gone, and the operator removes it."""
        node.kill()
        shutil.rmtree(node.data)
        return self.json("cluster", "remove", node.id, *(flags or ["--refetch"]))

    def problem(self, kind):
        def find():
            return [it for it in self.json("cluster", "health", code=None)["problems"] if it["kind"] == kind]

        return wait_for(f"a problem of the kind {kind}", find)[0]["cause"]


class Shop(Server):
    def __init__(self, hosts=6, pages=5):
        super().__init__({"/photo": lambda request: Response(request.query * 50, "image/png")})
        self.routes.update({f"/{number}": self.page for number in range(pages)})
        self.links = "".join(f"<a href=/{number}></a>" for number in range(pages))
        self.seeds = [self.url("/0", f"h{number}.test") for number in range(hosts)]
        self.size = hosts * pages

    def page(self, request):
        sku = request.headers["Host"].split(".")[0] + request.path
        return html(f"{self.links}<li><b>{sku}</b><img src='/photo?{sku}'>")


def content(output):
    """A digest of each file. The nodes' lines may come in any order."""
    found = {}
    for path in output.out.rglob("[!.]*"):
        if path.is_file():
            data = b"\n".join(sorted(path.read_bytes().split(b"\n"))) if path.suffix == ".jsonl" else path.read_bytes()
            found[str(path.relative_to(output.out))] = hashlib.sha256(data).hexdigest()
    return found


def flip(path, share=0.5):
    with path.open("r+b") as file:
        data = file.read()
        at = int(len(data) * share)
        file.seek(at)
        file.write(bytes([data[at] ^ 1]))
