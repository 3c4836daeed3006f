"""A store locator that takes a form and answers with the stores nearby."""

from web import NOT_FOUND, POST_ONLY, Json, Request, Response, json_response, number

CITIES = {"AT": ["Wien", "Mödling", "St. Pölten"], "CH": ["Genève", "Zürich", "Biel/Bienne"]}
# Neighbouring zip codes are KM_PER_ZIP apart. There are no stores from 1030 to 1039.
ZIPS = [code for code in range(990, 1075) if code % 3 and not 1030 <= code < 1040]
KM_PER_ZIP = 10


def store(country: str, code: int, distance: int) -> Json:
    city = CITIES[country][code // 3 % 3]
    result = {
        "id": f"{country}/{code}",
        "name": f"Brot & Café™ {city} {code}",
        "address": {"city": city, "zip": str(code), "country": country},
        "location": {"lat": round(46 + code / 997, 5), "lng": round(6 + code / 311, 5)},
        "distance": distance,
    }
    if code % 4:
        result["phone"] = f"+{43 if country == 'AT' else 41} 555 {code:04}"
    return result


def handle(request: Request) -> Response:
    if request.path != "/stores/search":
        return NOT_FOUND
    if request.method != "POST":
        return POST_ONLY
    form = request.form
    centre, radius, country = number(form.get("zip", "")), number(form.get("radius", "")), form.get("country", "")
    if not centre or not radius or country not in CITIES:
        return json_response({"error": "expected a form with zip, radius and country"}, 400)
    distances = sorted((abs(code - centre) * KM_PER_ZIP, code) for code in ZIPS)
    found = [store(country, code, distance) for distance, code in distances if distance <= radius]
    return json_response({"count": len(found), "stores": found})
