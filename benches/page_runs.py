"""Combine the tables of several runs into one, and mark the figures that do not repeat."""

import re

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


def ratios_of(header: Cells, cells: Cells) -> dict[int, float]:
    """Return the ratios of a row by their columns. Without a column of ratios, these are the first figure over each other one."""
    values = {column: value for column, cell in enumerate(cells) if column > 0 and (value := value_of(cell))}
    stated = {column: value for column, value in values.items() if header[column].startswith(("ratio", "×"))}
    if stated or not values:
        return stated
    own_column = min(values)
    # That mark already covers all ratios of the row.
    if cells[own_column].startswith(WIDE_SPREAD):
        return {}
    own = values.pop(own_column)
    return {column: own / peer for column, peer in values.items()}


def mark_disagreements(table: Grid, repeated: Grid) -> None:
    """Mark each cell of a table if its ratio is another one in the repeated table."""
    header = table[0]
    for cells, repeated_cells in zip(table[2:], repeated[2:], strict=True):
        repeated_ratios = ratios_of(header, [cell.removeprefix(WIDE_SPREAD) for cell in repeated_cells])
        for column, ratio in ratios_of(header, cells).items():
            agrees = abs(repeated_ratios.get(column, 0) - ratio) <= SPREAD_MAX * ratio
            if not agrees and not cells[column].startswith(WIDE_SPREAD):
                cells[column] = WIDE_SPREAD + cells[column]
