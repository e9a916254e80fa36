"""Replaces the tables between `<!-- figures: NAME -->` and `<!-- end -->` in the manual."""

import re
from collections.abc import Iterable, Mapping
from pathlib import Path

from harness import TableRow, markdown

from lib.outcome import fail

ROOT = Path(__file__).resolve().parents[2]
PAGES = [ROOT / "docs/benchmarks.md"]
REGION = re.compile(r"(<!-- figures: (\S+) -->\n).*?(<!-- end -->)", re.DOTALL)


def compared(figures: Mapping[str, float]) -> str:
    """Formats Almadia's figure, etcd's, and their ratio."""
    ours, etcd = figures["Almadia"], figures.get("etcd")
    if not etcd:
        return number(ours)
    return f"{number(ours)} / {number(etcd)} ({number(ours / etcd)}\N{MULTIPLICATION SIGN})"


def number(value: float) -> str:
    """Rounds to three significant digits, or to two below 10."""
    return f"{float(f'{value:.3g}'):,.0f}" if value >= 9.95 else f"{value:#.2g}"


def rewritten_pages(rows: Iterable[TableRow]) -> dict[Path, str]:
    """Returns the new text of each page. Tables that were not measured stay, and a baseline is left out."""
    tables: dict[str, dict[str, dict[str, str]]] = {}
    for row in rows:
        cells = tables.setdefault(row.table, {}).setdefault(row.label, {})
        cells |= {column: cell for column, cell in row.cells.items() if column != "baseline"}

    def replace(region: re.Match[str]) -> str:
        return f"{region[1]}\n{table_text(tables[region[2]])}\n{region[3]}" if region[2] in tables else region[0]

    texts = {page: page.read_text() for page in PAGES}
    if missing := set(tables) - {region[2] for region in REGION.finditer(texts[PAGES[0]])}:
        fail(f"{PAGES[0].name} has no place for the tables {sorted(missing)}")
    return {page: REGION.sub(replace, text) for page, text in texts.items()}


def table_text(table: Mapping[str, Mapping[str, str]]) -> str:
    columns = list(dict.fromkeys(column for cells in table.values() for column in cells))
    rows = ([label, *(cells.get(column, "Not measured") for column in columns)] for label, cells in table.items())
    return markdown(["", *columns], rows)
