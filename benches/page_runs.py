#!/usr/bin/env python3
"""Combine the tables of several runs into one. As a command, list the ratios in which two pages disagree."""

import argparse
import re
import sys
from collections.abc import Iterator
from pathlib import Path

# Two figures agree if they differ by at most this part.
SPREAD_MAX = 0.2
WIDE_SPREAD = "≈ "
SCALES = {
    "ns": 1e-9, "µs": 1e-6, "ms": 1e-3,
    "k/s": 1e3, "M/s": 1e6,
    "kB": 1e3, "MB": 1e6, "GB": 1e9, "MB/s": 1e6, "GB/s": 1e9,
}

Cells = list[str]
# The header, the rule below it, and then the rows.
Grid = list[Cells]


class PageError(Exception):
    """A measurement failed, or a figure is missing."""


def parse_tables(markdown: str) -> list[Grid]:
    """Return the tables of a text."""
    tables = re.findall(r"(?:^\|.*\n)+", markdown, re.MULTILINE)
    return [[parse_line(line) for line in table.splitlines()] for table in tables]


def parse_line(line: str) -> Cells:
    """Split a line of a table."""
    return [" ".join(cell.split()) for cell in line.strip()[1:-1].split("|")]


def format_tables(tables: list[Grid]) -> str:
    """Write tables in Markdown."""
    return "\n".join("".join(f"| {' | '.join(cells)} |\n" for cells in table) for table in tables)


def sections_of(page: str) -> dict[str, list[Grid]]:
    """Return the tables of a page by the titles of their sections."""
    sections = {}
    for section in page.split("\n## ")[1:]:
        title, _, body = section.partition("\n")
        sections[title] = parse_tables(body)
    return sections


def value_of(cell: str) -> float | None:
    """Return the figure with which a cell begins, in its base unit. A bound such as `< 1.0 µs` counts as its figure."""
    figure = re.match(r"[≈<> ]*(\d[\d,]*(?:\.\d+)?) ?([^\s,]*)", cell)
    if not figure:
        return None
    return float(figure[1].replace(",", "")) * SCALES.get(figure[2], 1.0)


def median_cell(runs: Cells) -> str:
    """Return the median, with a mark if the middle half of the runs disagree."""
    if len(set(runs)) == 1:
        return runs[0]
    figures = sorted((value, cell) for cell in runs if (value := value_of(cell)) is not None)
    if not figures:
        raise PageError(f"the runs have different texts in one cell: {runs}")
    median, cell = figures[len(figures) // 2]
    low, _ = figures[len(figures) // 4]
    high, _ = figures[3 * len(figures) // 4]
    is_wide = high - low > SPREAD_MAX * median or len(figures) < len(runs)
    return WIDE_SPREAD + cell if is_wide else cell


def median_tables(runs: list[list[Grid]]) -> list[Grid]:
    """Return tables in which each cell is the median of the runs."""
    shapes = {str([[len(cells) for cells in table] for table in tables]) for tables in runs}
    if len(shapes) > 1:
        raise PageError("the runs have printed tables of different shapes")
    return [[median_row(rows) for rows in zip(*tables, strict=True)] for tables in zip(*runs, strict=True)]


def median_row(runs: tuple[Cells, ...]) -> Cells:
    """Return the medians of one row."""
    return [median_cell(list(cells)) for cells in zip(*runs, strict=True)]


def most_typical(runs: list[list[Grid]]) -> int:
    """Return the index of the run that has most of the medians."""
    medians = [cell.removeprefix(WIDE_SPREAD) for cell in all_cells(median_tables(runs))]
    matches = [sum(cell == median for cell, median in zip(all_cells(run), medians, strict=True)) for run in runs]
    return matches.index(max(matches))


def all_cells(tables: list[Grid]) -> Cells:
    """Return the cells of tables in the order of reading."""
    return [cell for table in tables for cells in table for cell in cells]


def ratios_of(header: Cells, cells: Cells) -> dict[str, float | None]:
    """Return the ratios of a row by their columns. A ratio is `None` if it rests on a figure with a mark."""
    figures = {name: cell for name, cell in zip(header[1:], cells[1:], strict=True) if value_of(cell)}
    values = {name: None if cell.startswith(WIDE_SPREAD) else value_of(cell) for name, cell in figures.items()}
    stated = {name: value for name, value in values.items() if name.startswith(("ratio", "×"))}
    if stated or not values:
        return stated
    (own_name, own), *peers = values.items()
    return {f"{own_name} to {name}": own / peer if own and peer else None for name, peer in peers}


def unmarked_ratios(page: str) -> Iterator[tuple[str, float]]:
    """Yield each ratio of a page that has no mark, with its place."""
    for title, tables in sections_of(page).items():
        for header, _, *rows in tables:
            for number, cells in enumerate(rows, 1):
                for column, ratio in ratios_of(header, cells).items():
                    if ratio is not None:
                        yield f"{title}, {header[0]}, row {number} ({cells[0]}), {column}", ratio


def disagreements(first_page: str, second_page: str) -> list[str]:
    """List the ratios that differ between two pages, although neither page marks them."""
    second_ratios = dict(unmarked_ratios(second_page))
    found = []
    for place, first in unmarked_ratios(first_page):
        second = second_ratios.get(place, first)
        if abs(second - first) > SPREAD_MAX * first:
            found.append(f"{place}: {first:.3g} and {second:.3g}")
    return found


def main() -> int:
    """Compare the two pages of the command line."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("pages", nargs=2, type=Path)
    first, second = (path.read_text(encoding="utf-8") for path in parser.parse_args().pages)
    found = disagreements(first, second)
    print("\n".join(found) or "the pages agree")
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
