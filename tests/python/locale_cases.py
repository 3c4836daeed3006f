"""Formats random values with Babel in every supported locale: locale_cases.py SEED COUNT.

Prints COUNT rounds per locale, as JSON lines [style, type, locale, text, value]. A time's value has no offset unless its
text has one.
"""

import datetime
import json
import random
import re
import sys
from collections.abc import Iterator
from decimal import Decimal

from babel import Locale, dates, numbers
from cldr_table import LANGUAGES, locales

Case = tuple[str, str, str, object]


def number_cases(rng: random.Random, locale: Locale) -> Iterator[Case]:
    value = Decimal(rng.randrange(1, 10 ** rng.randrange(1, 11))) / 100 * rng.choice([1, 1, -1])
    local = numbers.get_territory_currencies(locale.territory) if locale.territory else []
    currency = rng.choice([*local, *local, "USD", "EUR"])
    yield "decimal", "number", numbers.format_decimal(value, locale=locale), float(value)
    for style in ("standard", "accounting", "name"):
        text = numbers.format_currency(value, currency, locale=locale, currency_digits=False, format_type=style)
        yield f"currency {style}", "number", text, float(value)
    large = rng.choice([1, 2, 5, rng.randrange(11, 100)]) * 10 ** rng.randrange(2, 13)
    for style in ("short", "long"):
        text = numbers.format_compact_decimal(large, format_type=style, locale=locale, fraction_digits=2)
        yield f"compact {style}", "number", text, large
    text = numbers.format_compact_currency(large, currency, locale=locale, fraction_digits=2)
    # A faulty Swahili pattern writes 500 billion as 500000B.
    if not re.search(r"\d{5}B", text):
        yield "compact currency", "number", text, large


def date_cases(rng: random.Random, locale: Locale) -> Iterator[Case]:
    moment = datetime.datetime(1990, 1, 1) + datetime.timedelta(minutes=rng.randrange(45 * 365 * 24 * 60))
    for style in ("short", "medium", "long", "full"):
        pattern = re.sub("y+", "y", locale.date_formats[style].pattern)
        yield f"date {style}", "date", dates.format_date(moment, pattern, locale=locale), moment.date().isoformat()
    day = dates.format_date(moment, "long", locale=locale)
    glue = dates.get_datetime_format("long", locale=locale).replace("'", "")
    times = {"short": locale.time_formats["short"], "12 hours": locale.datetime_skeletons["hm"]}
    times["day period"] = locale.datetime_skeletons["Bhm"]
    for style, pattern in times.items():
        if not re.search("[aBH]", pattern.pattern):
            # The pattern does not tell morning from evening.
            continue
        try:
            time = dates.format_time(moment.time(), pattern, locale=locale)
        except (KeyError, ValueError):
            # Babel lacks some locales' names for the parts of the day.
            continue
        yield f"time {style}", "date", glue.format(time, day), moment.isoformat()
    zoned = moment.replace(tzinfo=datetime.timezone(datetime.timedelta(minutes=rng.choice([-480, -210, 60, 330]))))
    time = dates.format_time(zoned, f"{locale.time_formats['medium'].pattern} ZZZZ", locale=locale)
    yield "time with offset", "date", glue.format(time, day), zoned.isoformat()
    end = moment + datetime.timedelta(days=rng.randrange(1, 20))
    yield "date range", "date", dates.format_interval(moment.date(), end.date(), "yMMMd", locale=locale), None


def main() -> None:
    rng, count = random.Random(int(sys.argv[1])), int(sys.argv[2])
    for locale in (locale for language in LANGUAGES for locale in locales(language)):
        for _ in range(count):
            for style, kind, text, value in (*number_cases(rng, locale), *date_cases(rng, locale)):
                print(json.dumps([style, kind, str(locale), text, value]))


if __name__ == "__main__":
    main()
