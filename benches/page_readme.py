"""The table of the README's section Speed, whose figures are copies from docs/BENCHMARKS.md."""

import re
from dataclasses import dataclass

from page_runs import Grid, PageError, sections_of

BEGIN = "<!-- `make benchmarks` writes this table. -->\n"


@dataclass(frozen=True)
class Headline:
    """A row of the README. Its figures are from the first row of `section` that begins with the cells `row`."""

    label: str
    section: str
    row: tuple[str, ...]
    column: str
    peer: str
    peer_column: str


HEADLINES = [
    Headline(
        "an awaited message to a supervised Actix actor on the same thread",
        "One actor from async code",
        ("await each answer",),
        "`supervise`",
        "Actix",
        "Actix",
    ),
    Headline(
        "an awaited call of a `#[remote]` actor on a worker thread, one after the other",
        "One actor from async code",
        ("await each answer",),
        "class",
        "kameo, on the same thread",
        "kameo",
    ),
    Headline(
        "shortest task of a stencil with 50 % parallel efficiency, embedded",
        "Task graphs",
        ("stencil",),
        "embedded",
        "rayon",
        "rayon",
    ),
    Headline("the same through worker processes", "Task graphs", ("stencil",), "workers", "Ray, in Python", "Ray"),
    Headline("`f.map` over a million calls of 1 µs, embedded", "Maps", ("1 µs, embedded",), "`f.map`", "rayon", "rayon"),
    Headline(
        "nine actor programs without work in their handlers, embedded; geometric mean",
        "Actor programs",
        ("geometric mean",),
        "Actinic",
        "Actix on one thread",
        "Actix, one thread",
    ),
    Headline(
        "an allreduce of 100 MB between two processes, over TCP on loopback",
        "Allreduce",
        ("2 ranks, TCP", "100 MB"),
        "Actinic",
        "OpenMPI",
        "OpenMPI",
    ),
    Headline(
        "durable calls on a local PostgreSQL, 256 at a time",
        "PostgreSQL",
        ("durable calls",),
        "result",
        "a transaction for each call",
        "its result",
    ),
]


def figure_of(sections: dict[str, list[Grid]], headline: Headline, column: str) -> str:
    """Return a cell of the page."""
    for header, _, *rows in sections.get(headline.section, []):
        for cells in rows:
            if tuple(cells[: len(headline.row)]) == headline.row and column in header:
                return cells[header.index(column)]
    raise PageError(f"the page has no figure for the README's row `{headline.label}`, column `{column}`")


def with_figures(readme: str, page: str) -> str:
    """Return the README with the figures of the page."""
    sections = sections_of(page)
    cores = re.search(r"(\d+) logical cores", page)
    before, begin, rest = readme.partition(BEGIN)
    if not cores or not begin:
        raise PageError(f"the page must name its cores, and the README must have the line {BEGIN}")
    lines = [f"| on {cores[1]} cores of one machine | Actinic | beside |", "|---|--:|--:|"]
    for headline in HEADLINES:
        own = figure_of(sections, headline, headline.column)
        peer = figure_of(sections, headline, headline.peer_column)
        lines.append(f"| {headline.label} | {own} | {headline.peer}: {peer} |")
    _, _, after = rest.partition("\n\n")
    return before + BEGIN + "\n".join(lines) + "\n\n" + after
