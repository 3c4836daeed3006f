"""Compares items with labels. As in Zyte's benchmark, a wrong value counts against both precision and recall."""

import re
from collections import Counter, defaultdict
from typing import Any

from .reader import Reading
from .sets import Page


def words(value: Any) -> list[str]:
    return re.findall(r"\w+", (" ".join(value) if isinstance(value, list) else str(value)).casefold())


def is_sold_out(availability: str | None) -> bool:
    return availability in ("OutOfStock", "SoldOut", "Discontinued")


def is_right(field: str, label: Any, value: Any) -> bool:
    match field:
        case "price":
            return bool(abs(float(value) - label) < 0.0051)
        case "sku" | "total_time":
            return bool(value == label)
        case "availability":
            return is_sold_out(label) == is_sold_out(value)
        case "authors":
            return set(words(label)) ^ set(words(value)) <= {"and", "by", "und"}
        case "date_published":
            return bool(label[:10] == value[:10])
        case "ingredients":
            wanted, found = Counter(words(label)), Counter(words(value))
            return 2 * (wanted & found).total() >= 0.9 * (wanted.total() + found.total())
    return words(label) == words(value)


def verdict(field: str, labels: list[Any], value: Any) -> str | None:
    if value is None:
        return "missing" if labels else None
    if not labels:
        return "invented"
    return "right" if any(is_right(field, label, value) for label in labels) else "wrong"


def verdicts(page: Page, item: dict[str, Any]) -> dict[str, str | None]:
    is_wanted = page.set != "no product"
    found = {"item": verdict("item", ["yes"] * is_wanted, "yes" if item else None)}
    for field, labels in page.labels.items():
        # The benchmark counts a product without an availability as in stock, so those that are sold out are listed too.
        value = item.get(field, "InStock" if field == "availability" else None)
        found[field] = verdict(field, labels, value)
        if field == "availability":
            found["sold out"] = verdict(field, [*filter(is_sold_out, labels)], value if is_sold_out(value) else None)
    return found


def report(pages: list[Page], readings: list[Reading], faults_of: list[str]) -> None:
    counts: dict[tuple[str, str], Counter[str | None]] = defaultdict(Counter)
    for page, reading in zip(pages, readings, strict=True):
        item = reading["item"] or {}
        for field, outcome in verdicts(page, item).items():
            counts[page.set + ", unseen" * page.is_unseen, field][outcome] += 1
            if outcome not in ("right", None) and not page.is_unseen and f"{page.set}/{field}" in faults_of:
                print(f"{outcome} {page.path.name[:24]} {page.site}: {str(item.get(field))[:90]}, not {str(page.labels.get(field))[:90]}")

    print(f"{'set':17}{'field':15} pages right missing wrong invented precision recall    F1")
    for (name, field), count in sorted(counts.items()):
        right, missing, wrong, invented = (count[it] for it in ("right", "missing", "wrong", "invented"))
        precision, recall = right / max(right + wrong + invented, 1), right / max(right + wrong + missing, 1)
        f1 = 2 * precision * recall / (precision + recall or 1)
        print(f"{name:17}{field:15} {count.total():5} {right:5} {missing:7} {wrong:5} {invented:8} {precision:9.3f} {recall:6.3f} {f1:5.3f}")
