"""Runs the generated queries in DuckDB, and compares its answers with those in each `cases.json`."""

import collections
import datetime
import decimal
import json
import math
import re
import sys
from pathlib import Path

import duckdb

TABLES = ["orders", "customers", "items"]
# The share of the queries that only Actinic may refuse.
REFUSED_MAX = 0.06


def connect(folder, is_wide):
    """With wide integers, DuckDB shows the true value of a result that overflows in its own types."""
    database = duckdb.connect(config={"threads": 1, "integer_division": True, "autoinstall_known_extensions": False})
    # DuckDB has one zone for a session, and Actinic one for each column.
    database.execute("SET TimeZone = 'America/New_York'")
    for name in TABLES:
        p = name[0]
        wide = f"REPLACE ({p}_i::HUGEINT AS {p}_i, {p}_n::HUGEINT AS {p}_n)" if is_wide else ""
        database.execute(f"CREATE TABLE {name} AS SELECT * {wide} FROM read_parquet(?)", [f"{folder}/{name}/*.parquet"])
    return database


def is_equal(ours, kind, theirs):
    if ours is None or theirs is None:
        return ours is theirs
    if isinstance(theirs, bool):
        return ours == str(theirs).lower()
    if isinstance(theirs, datetime.date):
        return datetime.datetime.fromisoformat(ours) == datetime.datetime.fromisoformat(theirs.isoformat())
    if isinstance(theirs, str):
        return ours == theirs
    if not isinstance(theirs, float) and not kind.startswith("Float"):
        return decimal.Decimal(ours) == theirs
    if math.isnan(float(ours)) or math.isnan(theirs):
        return math.isnan(float(ours)) and math.isnan(theirs)
    # A mean of decimals is cut after its last place.
    cut = 10.0 ** -int(kind[:-1].split(",")[1]) if kind.startswith("Decimal") and "6)" in kind else 1e-9
    return math.isclose(float(ours), theirs, rel_tol=1e-6 if kind == "Float32" else 1e-9, abs_tol=cut)


def agree(answer, rows, is_ordered):
    left = list(rows)
    for ours in answer["rows"]:
        for at, theirs in enumerate(left[:1] if is_ordered else left):
            if len(ours) == len(theirs) and all(map(is_equal, ours, answer["types"], theirs)):
                del left[at]
                break
        else:
            return False
    return not left


def run(databases, query):
    for database in databases:
        try:
            return database.execute(query).fetchall()
        except duckdb.Error as error:
            last = error
    return last


def main():
    counts, refusals = collections.Counter(), collections.Counter()
    for folder in sorted(Path(sys.argv[1]).iterdir()):
        databases = [connect(folder, False), connect(folder, True)]
        for case in json.loads((folder / "cases.json").read_text()):
            answer = case["answer"]
            rows = run(databases[: 1 if "error" in answer else 2], case["sql"])
            if isinstance(rows, duckdb.Error):
                hides_rows = "More than one row" in str(rows) and answer.get("rows")
                outcome = "both refuse" if "error" in answer else "DIFFERENT" if hides_rows else "only DuckDB refuses"
            elif "error" in answer:
                outcome = "refused"
                refusals[re.sub(r"-?\d+", "N", answer["error"].split("failed on node")[-1][-110:])] += 1
            else:
                outcome = "equal" if agree(answer, rows, case["ordered"]) else "DIFFERENT"
            counts[outcome] += 1
            if outcome == "DIFFERENT":
                print(f"seed {folder.name}, {case['kind']}: {case['sql']}\n  Actinic: {answer}\n  DuckDB:  {rows}")
    for reason, count in refusals.most_common():
        print(f"{count} refused: {reason}")
    print(f"{counts.total()} queries: {dict(counts)}")
    sys.exit(counts["DIFFERENT"] > 0 or counts["refused"] > REFUSED_MAX * counts.total())


main()
