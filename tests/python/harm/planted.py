"""A different secret in each input that takes one. None may show in a file, log, reply, notification, process list or foreign request."""

import base64
import gzip
import hashlib
import json
import os
from pathlib import Path

import pytest

from harm.members import GREETING, Members, login
from kit import HTTP, Child, Cluster, Response, Site, binary, dolomedes, equal, html, links, temporary_directory, wait_for, write_file
from render.harness import LOCAL, QUICK
from tables.harness import Postgres

NAMES = "seed header code cookie session bearer step jar login proxy form rule-header arg published notify webhook metadata signing"
SECRETS = {name: hashlib.sha256(name.encode()).hexdigest()[:24] for name in NAMES.split()}
FORMS = {**SECRETS, "sink": Postgres.PASSWORD}
FORMS |= {f"{name} in Base64": base64.b64encode(f"ada:{SECRETS[name]}".encode()).decode()[:32] for name in ["seed", "proxy"]}


def rules(site, password):
    start = {"url": site.url("/search"), "form": {"password": password, "pwd": "{{ args.code }}"}, "headers": {"X-Api-Key": SECRETS["rule-header"]}}
    failing = {**start, "url": site.url("/broken")}
    return json.dumps({"args": {"code": ""}, "start": [start, failing], "rules": [{"name": "page", "fields": {"title": {"css": "title"}}}]})


class Scene:
    """A site for members that links to another one, a proxy for its requests, a chat and a database."""

    def __init__(self):
        self.site, self.other, self.chat = Members(password=SECRETS["login"]), Site(default=html("Other")), Site(default=Response("ok"))
        self.home, self.work, self.seen = temporary_directory(), temporary_directory(), {}
        cookie = {"Set-Cookie": f"renewed={SECRETS['session']}; Path=/; Max-Age=9999"}
        foreign = self.other.url("/", "other.test")
        self.site.routes["/"] = lambda _: self.look_at_processes() or html(GREETING + links(foreign) + f"<img src={foreign}a.png>", headers=cookie)
        self.site.routes |= {"/search": html("Found"), "/broken": lambda _: None, "/away": Response(status=302, headers={"Location": foreign})}
        self.children = []

        jar = write_file("cookies.txt", f"127.0.0.1\tFALSE\t/\tFALSE\t0\tjar\t{SECRETS['jar']}\n")
        step = {"hosts": "127.0.0.1", "cookies-file": str(jar), "headers": {"X-Token": SECRETS["bearer"]}}
        self.network = [*LOCAL, "--delay", 0, *login(SECRETS["login"]), "--middleware", json.dumps(step)]
        self.network += ["--middleware", json.dumps({"headers": {"X-Tenant": SECRETS["step"]}})]
        for line in f"X-Api-Key: {SECRETS['header']}", f"X-Access-Code: {SECRETS['code']}", f"Cookie: own={SECRETS['cookie']}":
            self.network += ["--header", line]
        self.rules = ["--rules", write_file("rules.yaml", rules(self.site, SECRETS["form"])), "--arg", f"code={SECRETS['arg']}"]

    def seed(self, path="/"):
        return self.site.url(path).replace("//", f"//ada:{SECRETS['seed']}@")

    def job(self, database):
        notify = self.chat.url(f"/hook/{SECRETS['notify']}")
        sinks = ["--sink", database.url, "--sink", "csv", "--warc", "--skipped", "--notify", notify]
        return [*self.network, *self.rules, *sinks, "--external-links", "--max-attempts", 1]

    def look_at_processes(self):
        for child in filter(Child.is_running, self.children):
            self.seen[f"the process list, {len(self.seen)}"] = Path(f"/proc/{child.process.pid}/cmdline").read_bytes()

    def run(self, *command):
        environment = {"XDG_STATE_HOME": str(self.home), "DOLOMEDES_LOG": "dolomedes=trace"}
        self.children.append(child := Child(binary(), *command, cwd=self.work, environment=environment))
        child.finish(None)
        assert child.process.returncode != 2, child.stderr
        self.seen[f"the output of {command[:2]}, {len(self.seen)}"] = (child.stdout + child.stderr).encode()
        return child

    def assert_no_leak(self):
        self.seen["the other site"] = "".join(f"{it.url}{it.headers}{it.body}" for it in self.other.log).encode()
        self.seen["the chat"] = b"".join(request.body for request in self.chat.log)
        for path in filter(Path.is_file, self.work.rglob("*")):
            self.seen[str(path.relative_to(self.work))] = gzip.decompress(path.read_bytes()) if path.suffix == ".gz" else path.read_bytes()
        equal([f"{name} in {place}" for name, form in FORMS.items() for place, text in self.seen.items() if form.encode() in text], [])

    def assert_site_got(self, *names):
        received = "".join(f"{request.headers}{request.body}" for request in self.site.log)
        equal([name for name in names if FORMS[name] not in received], [])


def test_no_command_leaks_a_secret():
    scene, database = Scene(), Postgres()
    for how in [], ["--refresh"]:
        scene.run("crawl", scene.seed(), "--name", "shop", "--save", "shop.csv", *scene.job(database), *how)
    scene.run("crawl", scene.seed(), "--name", "shop", *scene.job(database), "--apply", "--dry-run")
    for command in ["items"], ["changes"], ["report"], ["wacz", "-o", "shop.wacz"]:
        scene.run(*command, "shop")
    for path in "/", "/search":
        scene.run("why", scene.site.url(path), "--name", "shop")

    for command in ["check"], ["map"], ["download", "-o", "copy"], ["scrape"], ["rules", "init"]:
        scene.run(*command, scene.seed(), *scene.network)
    scene.run("scrape", scene.seed("/away"), *scene.network)
    proxy = scene.site.url().replace("//", f"//ada:{SECRETS['proxy']}@")
    scene.run("crawl", scene.site.url(), "--name", "proxied", "--warc", "--proxy", proxy, *scene.network)

    scene.seen["the database"] = database.sql("SELECT t FROM pages t; SELECT t FROM items_page t").encode()
    scene.assert_site_got("seed in Base64", "proxy in Base64", *"header code cookie session bearer step jar login form rule-header arg".split())
    assert scene.other.log and scene.chat.log
    scene.assert_no_leak()


def test_no_reply_to_a_reader_has_a_secret():
    scene, database = Scene(), Postgres()
    cluster = Cluster(2, HTTP, *LOCAL[:2], "--webhook-secret", SECRETS["signing"], tls=True)
    scene.children += cluster.nodes
    writer, reader = (cluster("cluster", "token", "create", "--role", role).stdout.strip() for role in ["write", "read"])
    scene.run("job", "submit", "--name", "shop", "--seed", scene.seed(), *scene.job(database), "--wait", *cluster.nodes[0].target())
    cluster("rules", "publish", "shop", write_file("new.yaml", rules(scene.site, SECRETS["published"])))

    hook = {"url": Site(default=Response(status=503)).url(f"/{SECRETS['webhook']}"), "metadata": {"key": SECRETS["metadata"]}}
    body = {"seeds": [scene.site.url("/search")], "webhook": hook}
    cluster.nodes[0].call("PUT", "/v1/jobs/hooked", body, {"Authorization": f"Bearer {writer}"}).ok()
    headers = {"Authorization": f"Bearer {reader}"}
    wait_for("a failed webhook", lambda: cluster.nodes[0].call("GET", "/v1/jobs/hooked", headers=headers).ok()["webhook"]["error"])

    commands = [["job", "show", "shop", "--json"], ["job", "list", "--json"], ["job", "logs", "shop"], ["job", "items", "shop"]]
    commands += [["job", "why", "shop", scene.site.url("/broken")], ["queue", "dead", "job/shop"], ["rules", "history", "shop", "--json"]]
    commands += [["checkpoint", verb, name] for verb in ["get", "history"] for name in ["job/shop/rules", "job-webhook/hooked"]]
    for node in cluster.nodes:
        for command in [*commands, ["job", "export", "shop", "--out", f"export{node.id}"], ["registry", "list"]]:
            done = scene.run(*command, "--to", node.address, "--token", reader)
            equal((command, done.process.returncode), (command, 0))
        for path in "", "/shop", "/hooked", "/shop/rules", "/shop/current", "/shop/pages":
            reply = node.call("GET", f"/v1/jobs{path}", headers=headers)
            equal(reply.status, 200)
            scene.seen[f"GET {path} on node {node.id}"] = reply.text.encode()
        scene.seen[f"the log of node {node.id}"] = node.stderr.encode()
    scene.assert_site_got("seed in Base64", "form", "arg")
    scene.assert_no_leak()

    # The versions keep their ids, so that a reader's tables have their columns.
    def history(token):
        return json.loads(dolomedes("rules", "history", "shop", "--json", "--to", cluster.nodes[1].address, "--token", token).finish().stdout)

    equal(*([version["version"] for version in history(token)] for token in [reader, writer]))
    assert SECRETS["published"] in history(writer)[-1]["text"]


@pytest.mark.parametrize(("has_key", "expected"), [(True, f"renewed={SECRETS['session']}"), (False, None)])
def test_a_session_needs_the_key_and_a_crawl_does_not(has_key, expected):
    scene = Scene()
    scene.run("crawl", scene.site.url(), "--name", "shop", *LOCAL, *QUICK)
    key = scene.home / "dolomedes/key"
    equal(os.stat(key).st_mode & 0o777, 0o600)
    if not has_key:
        key.unlink()
    scene.site.log.clear()
    scene.run("crawl", scene.site.url(), "--name", "shop", "--refresh", "--strict", *LOCAL, *QUICK).finish()
    equal(scene.site.requests("/")[0].headers["Cookie"], expected)
