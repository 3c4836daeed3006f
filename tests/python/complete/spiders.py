"""Rules with arguments, dates, other formats, forms and downloads."""

import gzip
import io
import json
import zipfile
from datetime import UTC, date, datetime, timedelta

import pytest

from kit import Response, Site, dolomedes, html, write_file
from render.harness import LOCAL, Crawl, crawl

ROWS = {"name": "row", "each": {"json": "$[*]"}, "fields": {"id": {"json": "$.id", "type": "number"}}}
TITLE = {"name": "page", "fields": {"title": {"css": "title"}}}


def rules(*entries, **keys):
    return write_file("rules.yaml", json.dumps({"follow-only": True, "rules": entries, **keys}))


def paths(site):
    return sorted(f"{it.path}?{it.query}".rstrip("?") for it in site.log if it.path != "/robots.txt")


def test_arguments_dates_grids_and_files_make_the_first_requests():
    site = Site(default=html(""))
    days = {"from": "{{ today | add_days(-1) }}", "to": "{{ today }}"}
    start = [
        {"url": site.url("/{{ args.city }}/{{ day }}"), "for": {"day": days}},
        {"url": site.url("/month/{{ day | strftime('%m') }}"), "for": {"day": {"from": "2026-01-31", "to": "2026-03-01", "step": "1 month"}}},
        {"url": site.url("/grid?at={{ x }}"), "for": {"x": {"from": 0.1, "to": 0.3, "step": 0.1}}},
        {"url": site.url("/zip/{{ store.zip }}"), "for": {"store": {"csv": "stores.csv"}}},
        {"url": site.url("/size/{{ n + 1 }}"), "for": {"n": {"each": "args.sizes"}}},
    ]
    file = rules(TITLE, args={"city": "Bern", "sizes": [1]}, start=start)
    file.with_name("stores.csv").write_bytes("\ufeffname;zip\r\nMünster;01067\r\n".encode())
    before = datetime.now(UTC).date()
    crawl("--rules", file, "--arg", "city=Basel", "--arg", "sizes=4,6")
    yesterday, today, *others = paths(site)
    day = date.fromisoformat(today.removeprefix("/Basel/"))
    assert before <= day <= datetime.now(UTC).date() and yesterday == f"/Basel/{day - timedelta(1)}"
    assert others == ["/grid?at=0.1", "/grid?at=0.2", "/grid?at=0.3", "/month/01", "/month/02", "/size/5", "/size/7", "/zip/01067"]
    assert "did you mean `city`" in Crawl("--rules", file, "--arg", "cty=Basel").start().finish(2).stderr


def zipped(**files):
    buffer = io.BytesIO()
    with zipfile.ZipFile(buffer, "w", zipfile.ZIP_DEFLATED) as archive:
        for name, text in files.items():
            archive.writestr(name, text)
    return buffer.getvalue()


@pytest.mark.parametrize(
    ("keys", "body"),
    [
        ({"read": "csv"}, 'name,id\n"a,\nb",1\nc,2\n'),
        ({"read": "jsonl"}, gzip.compress(b'{"id": 1}\n\n{"id": 2}\n', mtime=0)),
        ({"read": "csv", "unzip": "^part"}, zipped(part1="id\n1", readme="id\n9", part2="id\n2")),
        ({"read": "script"}, "var other = {a: 1}; show([{id: 1}, {'id': 2}]);"),
    ],
    ids=["csv", "jsonl", "zip", "jsonp"],
)
def test_a_body_is_read_whatever_its_type(keys, body):
    site = Site({"/": Response(body, "application/octet-stream")})
    rule = ROWS | keys | {"each": {"json": "$[?@.id]"}}
    assert crawl(site.url(), "--rules", rules(rule)).data("row") == [{"id": 1}, {"id": 2}]


@pytest.mark.parametrize(("body", "note"), [("<p>Sign in</p>", "not CSV"), ('id,name\n1,"a\n2,b\n', "not closed")])
def test_a_broken_table_gets_a_note(body, note):
    site = Site({"/": Response(body)})
    crawl(site.url(), "--rules", rules(ROWS | {"read": "csv"})).record(site.url()).has_note(note)


def test_an_item_outlives_its_failed_request_and_a_retry_completes_it():
    site = Site({"/": Response('[{"id": 7}]', "application/json"), "/p/7": Response(status=500)})
    listing = ROWS | {"emit": False, "follow": {"url": "/p/{{ id }}", "rule": "product", "carry": "id"}}
    product = {"name": "product", "keep-failed": True, "fields": {"id": {"carried": "id"}, "name": {"css": "title"}}}
    job = crawl(site.url(), "--rules", rules(listing, product), "--max-attempts", "1")
    site.routes["/p/7"] = html("", title="Desk")
    failed, whole = job.run("--retry-failed").items()
    assert (failed["data"], whole["data"]) == ({"id": 7, "name": None}, {"id": 7, "name": "Desk"})
    assert failed["id"] == whole["id"] and "500" in failed["errors"][0]["message"]


def test_downloads_are_retried_and_checked():
    attachment = {"Content-Disposition": 'attachment; filename="b.docx"'}
    site = Site(
        {
            "/": html("<a href=a.pdf></a><a href=get.php></a><a href=login.pdf></a>"),
            "/a.pdf": Response(status=503),
            "/get.php": Response("PK", "application/octet-stream", headers=attachment),
            "/login.pdf": html("Sign in"),
        }
    )
    rule = {"name": "paper", "fields": {"files": {"css": "a", "all": True, "download": True}}}
    job = crawl(site.url(), "--rules", rules(rule), "--max-attempts", "1")
    site.routes["/a.pdf"] = Response("%PDF-1.4", "application/pdf")
    first, second = job.run("--retry-failed").items()
    assert [[path.rsplit(".")[-1] for path in it["data"]["files"]] for it in (first, second)] == [["docx"], ["pdf", "docx"]]
    assert first["id"] == second["id"] and "an HTML page" in second["errors"][0]["message"]


def test_a_form_with_large_state_is_sent_like_a_browser_does():
    state = "aB3x" * 200_000
    form = f"<form method=post action=/find enctype=multipart/form-data><input type=hidden name=state value={state}></form>"
    site = Site({"/": html(form), "/find": html("")})
    crawl(site.url(), "--rules", rules({"name": "search", "follow": {"submit": {"css": "form"}}}))
    [sent] = site.requests("/find")
    assert f'name="state"\r\n\r\n{state}\r\n--'.encode() in sent.body
    assert (sent.headers["Origin"], sent.headers["Referer"]) == (site.url(""), site.url())


NAMES = ["Oak desk", "Ash chair", "Elm shelf", "Fir stool", "Yew bench", "Teak table"]


def old_product(n):
    return html(f"<h1 class=name>{NAMES[n]}</h1><p class=price>${n + 10}.50</p><p class=sku>SKU: A{n}</p><p class=stock>In stock</p>")


def new_product(n, sale):
    price = sale.format(f"${n + 10}.50")
    related = "".join(f"<li><b>{name}</b><span>$1.00</span>" for name in NAMES)
    facts = f"<dl><dt>Wood<dd>Solid<dt>Article<dd>A{n}</dl><i>In stock</i>"
    return html(f"<nav><ul>{related}</ul></nav><main><h2 class=headline>{NAMES[n]}</h2><div class=amount>{price}</div>{facts}</main>")


SHOP = """rules:
  - name: product  # stays
    fields:
      name:
        css: .name
        required: true
      price: {css: .price, type: number}  # too
      sku: {css: .sku, regex: 'A\\d'}
      stock: {css: .stock}
"""


@pytest.mark.parametrize(("sale", "has_price"), [("<span>{}</span>", True), ("<del>{}</del> <ins>$1.00</ins>", False), ("<p>Was {}</p><p>Now $9.00</p>", False)])
def test_repair_restores_what_it_can_prove(sale, has_price):
    site = Site({f"/{n}": old_product(n) for n in range(6)})
    urls = [site.url(f"/{n}") for n in range(6)]
    file = write_file("rules.yaml", SHOP)
    before = crawl(*urls, "--rules", file)
    site.routes.update({f"/{n}": new_product(n, sale) for n in range(6)})
    repaired = file.with_name("repaired.yaml")
    done = dolomedes("rules", "repair", file, before.out, "--write", repaired, "--delay", "0", "--json", *LOCAL).finish(1)
    verdicts = {it["field"]: it["repaired"] for it in json.loads(done.stdout)["fields"]}
    assert verdicts == {"name": True, "price": has_price, "sku": True, "stock": False}
    assert file.read_text() == SHOP and "# stays" in repaired.read_text() and "# too" in repaired.read_text()
    lost = {"stock": None} if has_price else {"stock": None, "price": None}
    after = crawl(*urls, "--rules", repaired)
    assert sorted(map(str, after.data("product"))) == sorted(str(item | lost) for item in before.data("product"))


def test_repair_finds_the_blocks_of_a_list_again():
    def page(template, numbers):
        return html("<ul>" + "".join(template.format(name=NAMES[n], price=n + 10) for n in numbers) + "</ul>")

    def routes(template):
        return {"/1": page(template, range(3)), "/2": page(template, range(3, 6))}

    site = Site(routes("<li class=row><b>{name}</b><i>{price} €</i>"))
    fields = {"name": {"css": "b"}, "price": {"css": "i", "type": "number"}}
    file = rules({"name": "row", "each": {"css": ".row"}, "fields": fields})
    before = crawl(site.url("/1"), site.url("/2"), "--rules", file)
    site.routes.update(routes("<li class=card><h3>{name}</h3><span class=cost>€{price}</span>"))
    repaired = file.with_name("repaired.yaml")
    dolomedes("rules", "repair", file, before.out, "--write", repaired, "--delay", "0", *LOCAL).finish()
    after = crawl(site.url("/1"), site.url("/2"), "--rules", repaired)
    assert sorted(map(str, after.data("row"))) == sorted(map(str, before.data("row")))


def test_examples_give_a_rule_for_a_product_and_for_a_list():
    cards = "".join(f"<li class=card><h3>{name}</h3><span class=price>{n + 10},50 €</span>" for n, name in enumerate(NAMES))
    site = Site({"/list": html(f"<ul>{cards}</ul>"), **{f"/{n}": old_product(n) for n in range(2)}})
    for source, target, expected in [("/1", "/0", 1), ("/list", "/list", 6)]:
        examples = ["--example", "price=11.50", "--example", "name=Ash chair"]
        draft = dolomedes("rules", "init", site.url(source), *examples, *LOCAL).finish().stdout
        items = crawl(site.url(target), "--rules", write_file("rules.yaml", draft)).data("item")
        assert [(it["price"], it["name"]) for it in items] == [(n + 10.5, NAMES[n]) for n in range(expected)], draft
