"""The other side of ../src/tpch.rs. FOLDER has the tables, the queries as `N.sql`, and Actinic's answers as `answers/N/`.

usage: tpch.py generate FOLDER SCALE | check FOLDER | DataFusion FOLDER | "Ray Data" FOLDER

A tool prints `RESULT QUERY SECONDS`, with the median of three runs. Ray Data runs once, since it needs minutes.
"""

import datetime
import decimal
import importlib
import math
import statistics
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

TABLES = ["customer", "lineitem", "nation", "orders", "part", "partsupp", "region", "supplier"]
QUERIES = range(1, 23)


def generate(folder: Path, scale: str) -> None:
    generator = Path(sys.executable).with_name("tpchgen-cli")
    subprocess.run([generator, "parquet", "--quiet", "-s", scale, f"--output-dir={folder}"], check=True)


def is_equal(ours: Any, theirs: Any) -> bool:
    """Decimals must be equal. DuckDB gives a float for a mean or a quotient, and DataFusion a decimal with six places or more."""
    if isinstance(theirs, float) and ours is not None:
        return math.isclose(float(ours), theirs, rel_tol=1e-12, abs_tol=1.001e-6 if isinstance(ours, decimal.Decimal) else 0)
    return bool(ours == theirs)


def check(folder: Path) -> None:
    database = importlib.import_module("duckdb").connect(config={"autoinstall_known_extensions": False})
    for table in TABLES:
        database.read_parquet(str(folder / f"{table}.parquet")).create_view(table)
    rows = 0
    for query in QUERIES:
        expected = database.sql((folder / f"{query}.sql").read_text()).fetchall()
        found = database.read_parquet(sorted(map(str, (folder / "answers" / str(query)).glob("*.parquet")))).fetchall()
        if len(found) != len(expected):
            sys.exit(f"query {query}: Actinic gives {len(found)} rows, and DuckDB {len(expected)}")
        for ours, theirs in zip(found, expected):
            if len(ours) != len(theirs) or not all(map(is_equal, ours, theirs)):
                sys.exit(f"query {query}: Actinic gives {ours}, and DuckDB {theirs}")
        rows += len(found)
    print(f"all {len(QUERIES)} answers equal DuckDB's, with {rows} rows")


def datafusion(folder: Path) -> dict[int, Callable[[], Any]]:
    library = importlib.import_module("datafusion")

    def run(query: int) -> Any:
        context = library.SessionContext(library.SessionConfig({"datafusion.sql_parser.parse_float_as_decimal": "true"}))
        for table in TABLES:
            context.register_parquet(table, str(folder / f"{table}.parquet"))
        return context.sql((folder / f"{query}.sql").read_text()).collect()

    return {query: lambda query=query: run(query) for query in QUERIES}  # type: ignore[misc]


def ray_data(folder: Path) -> dict[int, Callable[[], Any]]:
    """It has no SQL. These are the two queries without a join, with floats."""
    ray = importlib.import_module("ray")
    of, arrow = importlib.import_module("ray.data.aggregate"), importlib.import_module("pyarrow")
    col = importlib.import_module("ray.data.expressions").col
    ray.init(include_dashboard=False, log_to_driver=False, logging_level="ERROR")
    context = ray.data.DataContext.get_current()
    context.enable_progress_bars, context.default_hash_shuffle_parallelism = False, 2

    def items(*columns: str) -> Any:
        def plain(of: Any) -> Any:
            """Its filter takes no views of strings."""
            return arrow.float64() if arrow.types.is_decimal(of) else arrow.string() if of == arrow.string_view() else of

        def with_floats(table: Any) -> Any:
            return table.cast(arrow.schema([field.with_type(plain(field.type)) for field in table.schema]))

        names = ["l_quantity", "l_extendedprice", "l_discount", "l_shipdate", *columns]
        return ray.data.read_parquet(str(folder / "lineitem.parquet"), columns=names).map_batches(with_floats, batch_format="pyarrow")

    def first() -> Any:
        rows = items("l_tax", "l_returnflag", "l_linestatus").filter(expr=col("l_shipdate") <= datetime.date(1998, 9, 2))
        rows = rows.with_column("price", col("l_extendedprice") * (1 - col("l_discount")))
        rows = rows.with_column("charge", col("price") * (1 + col("l_tax")))
        sums = map(of.Sum, ["l_quantity", "l_extendedprice", "price", "charge"])
        means = map(of.Mean, ["l_quantity", "l_extendedprice", "l_discount"])
        return rows.groupby(["l_returnflag", "l_linestatus"]).aggregate(*sums, *means, of.Count()).take_all()

    def sixth() -> Any:
        year = (col("l_shipdate") >= datetime.date(1994, 1, 1)) & (col("l_shipdate") < datetime.date(1995, 1, 1))
        rows = items().filter(expr=year & (col("l_discount") > 0.045) & (col("l_discount") < 0.075) & (col("l_quantity") < 24))
        return rows.with_column("revenue", col("l_extendedprice") * col("l_discount")).sum("revenue")

    return {1: first, 6: sixth}


def seconds(run: Callable[[], Any]) -> float:
    began = time.perf_counter()
    run()
    return time.perf_counter() - began


def main(command: str, folder: str, scale: str = "1") -> None:
    if command == "generate":
        generate(Path(folder), scale)
    elif command == "check":
        check(Path(folder))
    else:
        for query, run in {"DataFusion": datafusion, "Ray Data": ray_data}[command](Path(folder)).items():
            print("RESULT", query, statistics.median(seconds(run) for _ in range(3 if command == "DataFusion" else 1)), flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
