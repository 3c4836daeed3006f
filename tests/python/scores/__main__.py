"""Scores typed items on saved pages: python -m scores PROGRAM SET...

PROGRAM is the example `read_pages` of node/page. CONTRIBUTING.md names the sets.
"""

import argparse
import shutil
import tempfile
from pathlib import Path

from . import sets
from .fit import cross_validate
from .reader import label_by_markup, read
from .report import report

WEIGHTS = Path(__file__).parents[3] / "node/page/src/weigh/weights.tsv"

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("program")
parser.add_argument("sets", nargs="+", type=Path)
parser.add_argument("--faults", nargs="*", default=[], metavar="SET/FIELD", help="list the pages on which these are wrong")
parser.add_argument("--fit", action="store_true", help="score by cross-validation over sites, and replace the built-in weights")
options = parser.parse_args()

pages = label_by_markup(options.program, [page for root in options.sets for page in sets.load(root)])
if options.fit:
    with tempfile.TemporaryDirectory() as folder:
        readings, fitted = cross_validate(options.program, pages, Path(folder))
        shutil.copy(fitted, WEIGHTS)
else:
    readings = read(options.program, pages)
report(pages, readings, options.faults)
