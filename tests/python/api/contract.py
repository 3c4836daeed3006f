"""Checks the OpenAPI document, webhooks, and the routes that the dashboard builds on."""

import csv
import hmac
import io
import json
import subprocess
import sys
from contextlib import closing

import pyarrow.parquet
from kit import Gate, Response, Site, contains, equal, html, links, output_of, temporary_directory, wait_for

from .harness import serve, set_copies, three_nodes

SECRET = "a key for signatures"
RULES = "rules: [{name: product, match: {url: /p}, fields: {name: {css: h1}, price: {css: b, type: number}}}]"


def receiver(route, address="127.0.0.1"):
    return Site({"/hook": route}, address)


def posts(site):
    return [(request.headers, request.body) for request in site.log if request.method == "POST"]


def shop(server, **more):
    routes = {f"/p{n}": html(f"<h1>=Lamp {n}</h1><b>{n}.50</b><i>new</i>") for n in range(5)}
    site = Site({"/": html(links(*routes, "/missing")), **routes})
    job = {"seeds": [site.url("/?token=hunter2")], "options": {"rules-text": RULES, "content": "markdown"}, **more}
    server.call("PUT", "/v1/jobs/shop", job).ok()
    assert server.stream("/v1/jobs/shop/pages?follow=true")[1]["end"]["complete"]
    return site


def test_openapi():
    # Every URL that the fuzzer makes up goes to this proxy.
    proxy = Site({})
    server = serve("--proxy", proxy.url(""), "--webhook-secret", SECRET)
    server.call("PUT", "/v1/jobs/shop", {"seeds": ["http://shop.test/"], "options": {"rules-text": RULES}}).ok()
    crawl = server.call("POST", "/v2/crawl", {"url": "http://shop.test/"}).ok()["id"]
    directory = temporary_directory()
    # A stream that follows a paused job would never end.
    parameters = f'"path.name" = "shop"\n"path.id" = "{crawl}"\n"query.follow" = "false"'
    (directory / "schemathesis.toml").write_text(f"[parameters]\n{parameters}\n")
    checks = "not_a_server_error,status_code_conformance,content_type_conformance,response_schema_conformance"
    command = [sys.executable, "-m", "schemathesis.cli", "run", f"{server.url}/v1/openapi.json", "--checks", checks]
    command += ["--phases", "examples,fuzzing", "--max-examples", "12", "--seed", "1", "--suppress-health-check", "all"]
    for selection in [["--exclude-method", "DELETE"], ["--include-method", "DELETE"]]:
        result = subprocess.run([*command, *selection], cwd=directory, capture_output=True, text=True, timeout=200)
        assert result.returncode == 0 and "passed" in result.stdout, result.stdout + result.stderr
    equal(server.call("GET", "/v1/jobs/shop").status, 404)


def test_a_webhook_is_signed_and_survives_a_crash():
    gate = Gate(Response())
    hook, server = receiver(gate), serve("--webhook-secret", SECRET)
    shop(server, webhook={"url": hook.url("/hook"), "metadata": {"order": 7}})
    gate.wait()
    server.kill()
    gate.opened.set()
    server.start()
    wait_for("the delivery", lambda: server.get("/v1/jobs/shop")["webhook"] is None)
    assert len(posts(hook)) >= 2
    headers, body = posts(hook)[-1]
    equal(headers["X-Firecrawl-Signature"], "sha256=" + hmac.new(SECRET.encode(), body, "sha256").hexdigest())
    event = json.loads(body)
    equal([event[key] for key in ["type", "id", "metadata"]], ["job.completed", "shop", {"order": 7}])
    equal(event["counts"]["pages"], 7)
    job = server.get("/v1/jobs/shop")
    equal([event["complete"], event["shortfalls"]], [not job["shortfalls"], job["shortfalls"]])


def test_a_webhook_passes_the_address_guard():
    hook, server = receiver(Response(), "127.0.0.2"), serve("--webhook-secret", SECRET)
    shop(server, webhook=hook.url("/hook"))
    contains(wait_for("the error", lambda: server.get("/v1/jobs/shop")["webhook"]["error"]), "127.0.0.2")
    equal(hook.connections, 0)
    allowed = serve("--webhook-secret", SECRET, "--allow-net", "127.0.0.2/32")
    allowed.client.start_crawl(Site({"/": html("Text")}).url(), webhook=hook.url("/hook"))
    equal(json.loads(wait_for("the control", lambda: posts(hook))[0][1])["type"], "crawl.started")
    serve().call("POST", "/v2/crawl", {"url": hook.url(), "webhook": hook.url()}).refused(400, "WEBHOOK_SECRET")


def test_a_deleted_job_takes_its_webhook_along():
    hook, server = receiver(Response(status=500)), serve("--webhook-secret", SECRET)
    shop(server, webhook=hook.url("/hook"))
    wait_for("the first attempt", lambda: posts(hook))
    server.call("DELETE", "/v1/jobs/shop").ok()
    shop(server)
    equal(server.get("/v1/jobs/shop")["webhook"], None)


def test_records_of_a_removed_node_are_reported_missing():
    nodes, site = three_nodes(), Site({"/": html("Text")})
    lost = str(nodes[2].id)
    for number in range(20):
        name, seeds = f"job{number}", [site.url("/", f"h{n}.test") for n in range(30)]
        nodes[2].call("PUT", f"/v1/jobs/{name}", {"seeds": seeds}).ok()
        assert nodes[0].stream(f"/v1/jobs/{name}/pages?follow=true")[1]["end"]["complete"]
        if any(path.stat().st_size for path in nodes[2].data.glob(f"jobs/{name}.*/out/pages.jsonl")):
            break
    else:
        raise AssertionError("the node never got a host")
    set_copies(nodes[0], name, 1)
    nodes[2].kill()
    output_of("cluster", "remove", lost, "--exported", *nodes[0].target())

    def problems():
        end = nodes[0].stream(f"/v1/jobs/{name}/pages")[1]["end"]
        assert not end["complete"], end
        return [text for text in end["problems"] if "have been removed" in text]

    wait_for("the report", problems)
    nodes[0].call("GET", f"/v1/jobs/{name}/download").refused(409, "removed")


def test_results_are_filtered_and_downloaded():
    server = serve()
    site = shop(server)
    contains(json.dumps(server.get("/v1/jobs")), "token=REDACTED", but_not=["hunter2"])

    def urls(query):
        return [line["data"]["url"] for line in server.stream(f"/v1/jobs/shop/{query}")[0]]

    equal(urls("pages?error=status_404"), site.urls("/missing"))
    equal(urls("pages?q=LAMP+3"), site.urls("/p3"))
    first, end = server.stream("/v1/jobs/shop/items?limit=2")
    equal([len(first), end["end"]["more"], len(urls(f"items?cursor={end['cursor']}"))], [2, True, 3])
    table = server.call("GET", "/v1/jobs/shop/download?kind=items&format=csv").text.removeprefix("\ufeff")
    rows = sorted((row["name"], row["price"]) for row in csv.DictReader(io.StringIO(table)))
    equal(rows, [(f"'=Lamp {n}", f"{n}.5") for n in range(5)])
    for kind, column, expected in [("items", "price", [0.5, 1.5, 2.5, 3.5, 4.5]), ("pages", "status", [200] * 6 + [404])]:
        with closing(server.open("GET", f"/v1/jobs/shop/download?kind={kind}&format=parquet")) as connection:
            file = pyarrow.parquet.ParquetFile(io.BytesIO(connection.getresponse().read()))
        equal(sorted(file.read(use_threads=False)[column].to_pylist()), expected)


def test_a_job_is_edited_within_the_limits():
    server = serve(delay="5")
    shop(server)
    update = {"options": {"delay": "2s", "max-pages": 99}}
    equal(server.call("PATCH", "/v1/jobs/shop", update).ok()["options"]["delay"], 2000)
    equal(server.call("PATCH", "/v1/jobs/shop", {"options": {"delay": None}}).ok()["options"]["delay"], 5)
    for options, word in [({"delay": 0}, "delay"), ({"allow-net": ["127.0.0.2/32"]}, "--allow-net")]:
        server.call("PATCH", "/v1/jobs/shop", {"options": options}).refused(403, word)
    newer = RULES.replace("css: h1", "css: i")
    published = server.call("PUT", "/v1/jobs/shop/rules", {"text": newer}).ok()
    equal(server.get("/v1/jobs/shop/rules"), {"version": published["version"], "text": newer, "names": ["product"]})
    server.call("PUT", "/v1/jobs/shop/rules", {"text": RULES, "replaces": "older"}).refused(409, published["version"])
    server.call("GET", "/v1/jobs/shop/items?rule=typo").refused(400, "typo")
    server.call("PUT", "/v1/jobs/shop/rules", {"text": "rules: ["}).refused(400, "line")
    rendering = RULES.replace("name: product", "name: product, render: always")
    server.call("PUT", "/v1/jobs/shop/rules", {"text": rendering}).refused(409, "browser")
