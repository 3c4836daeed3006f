"""Prints node/page/src/convert/cldr.tsv from the Unicode CLDR data in Babel: cldr_table.py.

Each line has a language, a topic, and entries `KEY=VALUE` separated by `|`.
"""

import re
import unicodedata
from collections.abc import Iterator

from babel import Locale, core, localedata, numbers

LANGUAGES = (
    "af ar az be bg bn bs ca cs cy da de el en es et eu fa fi fil fr ga gl gu he hi hr hu hy id is it ja ka kk kn ko lt lv mk "
    "ml mr ms mt nb nl nn no pl pt ro ru sk sl sq sr sv sw ta te th tr uk ur uz vi zh"
).split()
HALVES = {"am": "0-12", "pm": "12-24"}


def locales(language: str) -> list[Locale]:
    names = sorted(name for name in localedata.locale_identifiers() if name.split("_")[0] == language)
    return [it for it in map(Locale.parse, names) if not it.variant and it.script not in ("Dsrt", "Shaw")]


def clean(text: str) -> str:
    text = "".join(c for c in text.lower() if unicodedata.category(c) != "Cf")
    return " ".join(text.replace("’", "'").split())


def conventions(locale: Locale) -> str:
    """The decimal separator, and which of day, month and year comes first."""
    first = re.search("[dMy]", re.sub("'.*?'", "", locale.date_formats["short"].pattern))
    return numbers.get_decimal_symbol(locale) + (first[0].lower() if first else "y")


def regions(language: str) -> Iterator[tuple[str, str]]:
    default = conventions(Locale.parse("en_001" if language == "en" else language))
    yield "*", default
    for locale in locales(language):
        if locale.territory and conventions(locale) != default:
            yield locale.territory.lower(), conventions(locale)


def magnitudes(locale: Locale, side: int) -> Iterator[tuple[str, object]]:
    """The words before (0) or after (1) a compact number, with their powers of ten."""
    for formats in (locale.compact_decimal_formats, locale.compact_currency_formats):
        for by_size in (by_size for by_plural in formats.values() for by_size in by_plural.values()):
            for size, pattern in by_size.items():
                text = pattern.pattern.split(";")[0].replace("'", "").replace("¤", "")
                parts = re.split("0+", text)
                if len(parts) == 2 and (word := clean(parts[side]).rstrip(".")):
                    yield word, len(size) - text.count("0")


def months(locale: Locale) -> Iterator[tuple[str, object]]:
    for context in ("format", "stand-alone"):
        for width in ("wide", "abbreviated"):
            for number, name in locale.months[context][width].items():
                if not re.search(r"\d", name):
                    yield clean(name).rstrip("."), number


def periods(locale: Locale) -> Iterator[tuple[str, object]]:
    """The names of parts of the day, with their hours. The end is exclusive."""
    hours = dict(HALVES)
    for name, (rule, *_) in locale.day_period_rules.get(None, {}).items():
        start = rule.get("at", rule.get("from", 0)) // 3600
        hours[name] = f"{start}-{rule['before'] // 3600 if 'before' in rule else start + 1}"
    for width in ("wide", "abbreviated"):
        for name, text in locale.day_periods["format"][width].items():
            if name in hours:
                yield clean(text), hours[name]


def line(language: str, topic: str, entries: list[tuple[str, object]]) -> None:
    if entries:
        print(language, topic, "|".join(sorted({f"{key}={value}" for key, value in entries})), sep="\t")


def main() -> None:
    print(f"# Made by tests/python/cldr_table.py from CLDR {core.get_cldr_version()}.", end=" ")
    print("Copyright Unicode, Inc., under the Unicode License v3: https://www.unicode.org/license.txt")
    currencies = set(numbers.list_currencies())
    for language in LANGUAGES:
        variants = locales(language)
        line(language, "region", list(regions(language)))
        line(language, "prefix", [entry for locale in variants for entry in magnitudes(locale, 0)])
        line(language, "suffix", [entry for locale in variants for entry in magnitudes(locale, 1)])
        line(language, "month", [entry for locale in variants for entry in months(locale)])
        line(language, "period", [entry for locale in variants for entry in periods(locale)])
        currencies.update(symbol for locale in variants for symbol in locale.currency_symbols.values())
    plain = ("".join(c for c in name if unicodedata.category(c) != "Cf") for name in currencies)
    line("*", "currency", [(" ".join(name.split()).rstrip("."), "") for name in plain if name.strip(" .")])


if __name__ == "__main__":
    main()
