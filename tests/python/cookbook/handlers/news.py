"""A news site with a sitemap index and JSON-LD."""

import gzip
import json
from datetime import date, timedelta
from html import escape
from urllib.parse import quote, unquote

from web import NOT_FOUND, PEOPLE, Json, Request, Response, page, product_name

SLUGS = ["review", "café-culture", "q&a", "year in review"]
ARTICLES = {f"/news/2024/{SLUGS[n % len(SLUGS)]}-{n}": n for n in range(1, 121)}
OTHERS = ["/news/", "/news/about", "/news/2024/archive", *(f"/news/topic/{n}" for n in range(1, 10))]
# The two article sitemaps overlap.
SITEMAPS = {
    "/news/sitemap-recent.xml": list(ARTICLES)[65:],
    "/news/sitemap-archive.xml.gz": list(ARTICLES)[:70],
    "/news/sitemap-pages.xml": OTHERS,
}
PUBLISHER = {"@type": "Organization", "name": "The Daily Example"}


def sitemap(request: Request, root: str, entry: str, paths: list[str]) -> Response:
    origin = f"http://{request.headers.get('host', '127.0.0.1')}"
    entries = "".join(f"<{entry}><loc>{escape(origin + quote(path, safe='/&'))}</loc></{entry}>\n" for path in paths)
    body = (
        '<?xml version="1.0" encoding="UTF-8"?>\n'
        f'<{root} xmlns="http://www.sitemaps.org/schemas/sitemap/0.9">\n{entries}</{root}>\n'
    ).encode()
    if request.path.endswith(".gz"):
        return Response(200, gzip.compress(body, mtime=0), "application/gzip")
    return Response(200, body, "application/xml")


def script(data: Json) -> str:
    return f'<script type="application/ld+json">{json.dumps({"@context": "https://schema.org", **data})}</script>'


def article(n: int) -> Response:
    headline = f"Tested: the {product_name(n)}"
    data: Json = {
        "@type": "NewsArticle",
        "headline": headline,
        "datePublished": f"{date(2024, 1, 1) + timedelta(days=n)}T08:30:00+01:00",
        "wordCount": 300 + n * 7,
        "publisher": PUBLISHER,
    }
    if n % 8:
        data["author"] = {"@type": "Person", "name": PEOPLE[n % len(PEOPLE)]}
    if n % 11:
        data["articleSection"] = "Home & Garden" if n % 2 else "Travel"
    if n % 3 == 0:
        head = script({"@graph": [PUBLISHER, {"@type": "WebPage", "name": "Reviews"}, data]})
    elif n % 3 == 1:
        head = script(PUBLISHER) + script(data)
    else:
        head = script(data)
    body = f'<nav><a href="/news/">Home</a></nav><article><h1>{escape(headline)}</h1><p>We used it for a week.</p></article>'
    return page(f"{headline} | The Daily Example", body, head)


def handle(request: Request) -> Response:
    path = unquote(request.path)
    if path == "/news/sitemap.xml":
        return sitemap(request, "sitemapindex", "sitemap", list(SITEMAPS))
    if path in SITEMAPS:
        return sitemap(request, "urlset", "url", SITEMAPS[path])
    if path in ARTICLES:
        return article(ARTICLES[path])
    if path in OTHERS:
        head = script({"@type": "CollectionPage", "headline": "Latest stories"}) if "/topic/" in path else ""
        return page("The Daily Example", "<h1>The Daily Example</h1>", head)
    return NOT_FOUND
