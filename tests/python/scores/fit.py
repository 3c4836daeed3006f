"""Fits the weights of node/page/src/weigh, as a conditional logit model with an L2 penalty."""

from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

from .reader import Reading, read
from .report import is_right, is_sold_out
from .sets import Page

FOLDS = 5
# A word gets a weight only if so many sites use it.
MIN_SITES = 6
WORDS = {"class", "outer class", "before", "after", "path", "subheading", "phrase", "tag"}
PENALTY, PENALTY_OF_WORDS = 1.0, 2.0

Weights = dict[str, float]
Candidate = dict[str, Any]


def priors(question: str) -> Weights:
    """What is known without data. The penalty pulls towards these, so they decide what few pages show."""
    lines = Path(__file__).with_name("priors.tsv").read_text().splitlines()
    entries = (line.removeprefix(f"{question}\t").rpartition("\t") for line in lines if line.startswith(f"{question}\t"))
    return {clue: float(weight) for clue, _, weight in entries}


@dataclass
class Example:
    page: Page
    clues: list[list[str]]
    are_right: list[bool]
    share: float = 1.0


def judge(question: str, page: Page, candidates: list[Candidate]) -> list[bool] | None:
    """Which candidates are right, if the page's labels tell."""
    is_unmarked = page.is_stripped and bool(page.labels)
    match question:
        case "price" if is_unmarked:
            return [any(is_right("price", label, it["value"]) for label in page.labels["price"]) for it in candidates]
        case "sku" if is_unmarked and "sku" in page.labels:
            are_right = [it["value"] in page.labels["sku"] for it in candidates]
            # A shop may declare its row number and show another code. People have labelled the shown one.
            shows_other = page.set == "stripped" and not any(are_right) and any("is\tlabelled" in it["clues"] for it in candidates)
            return None if shows_other else are_right
        case "sold out" if is_unmarked and page.labels.get("availability"):
            return [is_sold_out(page.labels["availability"][0])] * len(candidates)
        case "product" if page.kind == "product":
            return [page.set != "no product"] * len(candidates)
        case "authors" if question in page.labels:
            return [any(is_right(question, label, it["value"]) for label in page.labels[question]) for it in candidates]
    return None


def examples_of(question: str, pages: list[Page], readings: list[Reading]) -> list[Example]:
    examples = []
    for page, reading in zip(pages, readings, strict=True):
        candidates = [it for it in reading["candidates"] if it["question"] == question]
        if candidates and (are_right := judge(question, page, candidates)):
            examples.append(Example(page, [it["clues"] for it in candidates], are_right))
        # A page may lack its price, and the other amounts must then not take its place. Few labelled pages show that.
        if question == "price" and candidates and are_right and any(are_right):
            others = [it["clues"] for it, is_it in zip(candidates, are_right, strict=True) if not is_it and "is\tonly near claim" not in it["clues"]]
            examples.append(Example(page, others, [False] * len(others), share=0.15))
    return examples


def fit(question: str, examples: list[Example]) -> Weights:
    sites: dict[str, set[str]] = defaultdict(set)
    pages_of_site: dict[str, float] = defaultdict(float)
    for example in examples:
        pages_of_site[example.page.site] += example.share
        for clue in {clue for clues in example.clues for clue in clues}:
            sites[clue].add(example.page.site)
    prior = priors(question)
    names = sorted({clue for clue, users in sites.items() if len(users) >= MIN_SITES} | set(prior))
    column = {name: at for at, name in enumerate(names)}

    # Each example has one more row, without clues, for "none of them".
    rows, columns, owners, right = [], [], [], []
    for number, example in enumerate(examples):
        for clues, is_it in [*zip(example.clues, example.are_right, strict=True), ([], not any(example.are_right))]:
            known = [column[clue] for clue in clues if clue in column]
            rows += [len(owners)] * len(known)
            columns += known
            owners.append(number)
            right.append(is_it)
    row_of, column_of, owner_of, is_right_row = np.array(rows, int), np.array(columns, int), np.array(owners, int), np.array(right)
    # A site with many pages counts little more than one with a single page.
    share = np.array([it.share / pages_of_site[it.page.site] ** 0.5 for it in examples])[owner_of]
    centre = np.array([prior.get(name, 0.0) for name in names])
    penalty = np.array([PENALTY_OF_WORDS if name.split("\t")[0] in WORDS else PENALTY for name in names])

    def gradient(weights: NDArray[Any]) -> NDArray[Any]:
        odds = np.exp(np.bincount(row_of, weights[column_of], len(owner_of)).clip(-40, 40))
        of_all = odds / np.bincount(owner_of, odds)[owner_of]
        of_right = odds * is_right_row / np.bincount(owner_of, odds * is_right_row)[owner_of]
        return np.asarray(np.bincount(column_of, (share * (of_all - of_right))[row_of], len(names)) + penalty * (weights - centre))

    weights = descend(gradient, centre.copy()) if examples else centre
    return {f"{question}\t{name}": float(weight) for name, weight in zip(names, weights, strict=True) if abs(weight) >= 0.03}


def descend(gradient: Callable[[NDArray[Any]], NDArray[Any]], weights: NDArray[Any], steps: int = 300) -> NDArray[Any]:
    """Adam, with a step that shrinks to nothing."""
    mean, square = np.zeros_like(weights), np.zeros_like(weights)
    for step in range(1, steps + 1):
        slope = gradient(weights)
        mean, square = 0.9 * mean + 0.1 * slope, 0.99 * square + 0.01 * slope**2
        weights -= 0.06 * (1 - step / steps) * mean / (1 - 0.9**step) / (np.sqrt(square / (1 - 0.99**step)) + 1e-8)
    return weights


def fold_of(page: Page) -> int:
    return page.digest[1] % FOLDS


def cross_validate(program: str, pages: list[Page], folder: Path) -> tuple[list[Reading], Path]:
    """Reads each page with weights that were fitted without its site. Also returns the file of those fitted on all sites."""
    files = [folder / f"{fold}.tsv" for fold in range(FOLDS + 1)]
    fitted: list[Weights] = [{} for _ in files]
    for file in files:
        file.write_text("")

    def read_all(chosen: list[Page]) -> list[Reading]:
        return read(program, chosen, lambda page: str(files[fold_of(page)]))

    # The answers to the first questions are clues for the last.
    for questions in (["price", "sku", "sold out", "authors"], ["product"]):
        chosen = [page for page in pages if any(judge(question, page, []) is not None for question in questions)]
        readings = read_all(chosen)
        for question in questions:
            examples = examples_of(question, chosen, readings)
            for fold, file in enumerate(files):
                fitted[fold] |= fit(question, [it for it in examples if fold_of(it.page) != fold])
                file.write_text("".join(f"{name}\t{weight:.2f}\n" for name, weight in sorted(fitted[fold].items())))
    return read_all(pages), files[FOLDS]
