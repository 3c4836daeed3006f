"""A GraphQL endpoint with one Relay connection. Every query for `products` gets the same fields."""

import json
from base64 import b64encode

from web import NOT_FOUND, POST_ONLY, Json, Request, Response, json_response, price, product_name

PRODUCTS = 1095


def cursor(n: int) -> str:
    return b64encode(f"cursor:{n}".encode()).decode()


POSITIONS = {cursor(n): n for n in range(1, PRODUCTS + 1)}


def node(n: int) -> Json:
    return {
        "id": f"gid://shop/Product/{n}",
        "title": product_name(n),
        "price": {"amount": price(n), "currencyCode": "EUR"},
        "vendor": {"name": "Søren & Co" if n % 2 else "Acme™"} if n % 7 else None,
        "inStock": n % 5 != 0,
    }


def error(message: str) -> Response:
    return json_response({"errors": [{"message": message}]}, 400)


def handle(request: Request) -> Response:
    if request.path != "/graphql":
        return NOT_FOUND
    if request.method != "POST":
        return POST_ONLY
    if request.media_type != "application/json":
        return error("Content-Type must be application/json")
    try:
        body = json.loads(request.body)
        query, first, after = body["query"], body["variables"]["first"], body["variables"].get("after")
    except (ValueError, KeyError, TypeError):
        return error("expected a JSON object with query and variables.first")
    if not isinstance(query, str) or "products" not in query:
        return error("the query must select products")
    if type(first) is not int or not 1 <= first <= 100:
        return error("$first must be an Int from 1 to 100")
    if after is not None and not (isinstance(after, str) and after in POSITIONS):
        return error("$after must be a cursor or null")
    start = POSITIONS[after] if after else 0
    end = min(start + first, PRODUCTS)
    edges = [{"cursor": cursor(n), "node": node(n)} for n in range(start + 1, end + 1)]
    page_info = {"hasNextPage": end < PRODUCTS, "endCursor": cursor(end) if edges else None}
    return json_response({"data": {"products": {"edges": edges, "pageInfo": page_info}}})
