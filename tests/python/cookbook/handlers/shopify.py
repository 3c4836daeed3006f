"""A product feed in the format of Shopify's products.json."""

from web import NOT_FOUND, Json, Request, Response, json_response, number, price, product_name

PRODUCTS = 1095
TAGS = ["new", "home & garden", "été", "TrailPro™", "sale"]
SIZES = ["S / Black", "M / Crème", "L / Blue"]


def variant(n: int, position: int, title: str) -> Json:
    return {
        "id": 40_000_000_000_000 + n * 10 + position,
        "product_id": 7_000_000_000_000 + n,
        "title": title,
        "position": position,
        "sku": f"SH-{n}/{position}" if (n + position) % 8 else None,
        "available": (n + position) % 4 != 0,
        "price": f"{price(n + position):.2f}",
        "compare_at_price": None if n % 5 else f"{price(n + position) + 10:.2f}",
    }


def product(n: int) -> Json:
    titles = SIZES[: n % 3 + 1] if n % 3 else ["Default Title"]
    return {
        "id": 7_000_000_000_000 + n,
        "title": product_name(n),
        "handle": f"product-{n}" if n % 9 != 4 else f"trailpro™-{n}",
        "body_html": "<p>Made to last &amp; easy to clean.</p>",
        "published_at": "2024-03-01T09:00:00-05:00",
        "vendor": "Northway",
        "tags": [TAGS[(n + offset) % len(TAGS)] for offset in range(n % 4)],
        "variants": [variant(n, position, title) for position, title in enumerate(titles, 1)],
        "images": [],
    }


def handle(request: Request) -> Response:
    if request.path != "/shopify/products.json":
        return NOT_FOUND
    limit = min(number(request.query.get("limit", "")) or 30, 250)
    start = ((number(request.query.get("page", "")) or 1) - 1) * limit
    return json_response({"products": [product(n) for n in range(1, PRODUCTS + 1)[start : start + limit]]})
