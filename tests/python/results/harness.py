"""A cluster in an operator's hands, and a shop on several hosts."""

import hashlib
import json
import shutil

from kit import Cluster, Response, Site, html, wait_for
from render.harness import LOCAL, Output

FIELDS = {"sku": {"css": "b"}, "photo": {"css": "img", "attr": "src", "type": "url", "download": True}}
RULES = json.dumps({"rules": [{"name": "product", "each": {"css": "li"}, "key": ["sku"], "fields": FIELDS}]})


class ShopCluster(Cluster):
    """Its commands concern the job `shop`."""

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


class Shop(Site):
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
