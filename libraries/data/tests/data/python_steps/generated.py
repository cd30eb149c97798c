"""Seeded tables, everyday steps of pandas, and the comparison with those steps on the whole table."""

import datetime
import decimal
import math
import pathlib
import random

import numpy as np
import pandas as pd
import pyarrow as pa
import pyarrow.parquet as pq

BIG = [1234567890123456789, 2**53 + 1, -(2**63), 2**63 - 1, 7]
NOON = datetime.datetime(2024, 3, 9, 12)
TIMES = [NOON + datetime.timedelta(hours=7 * n, microseconds=n) for n in range(5)]
COLUMNS = {
    "id": (pa.int64(), BIG),
    "unsigned": (pa.uint64(), [2**64 - 1, 3]),
    "n": (pa.int32(), [0, 1, 2, 30, -4]),
    "x": (pa.float64(), [0.0, -0.0, 1.5, -2.25, 1e300, math.nan]),
    "r": (pa.float32(), [0.5, 3.0, math.nan, math.inf]),
    "price": (pa.decimal128(12, 2), [decimal.Decimal(text) for text in ["1.50", "100.25", "0.00", "-9999999999.99"]]),
    "text": (pa.string(), ["a", "Ab", "", "Köln", "12", "None"]),
    "bytes": (pa.binary(), [b"", b"\xff\x00"]),
    "flag": (pa.bool_(), [True, False]),
    "day": (pa.date32(), [datetime.date(2024, 2, 29), datetime.date(1969, 12, 31), datetime.date(9999, 12, 31)]),
    "time": (pa.timestamp("us"), TIMES),
    "local": (pa.timestamp("ns", "America/New_York"), TIMES),
    "offset": (pa.timestamp("us", "+00:00"), TIMES),
    "span": (pa.duration("ms"), [datetime.timedelta(seconds=90), datetime.timedelta(days=-2)]),
    "ids": (pa.list_(pa.int64()), [[], [None, BIG[0]], [1, 2, 3]]),
    "vector": (pa.list_(pa.float32(), 2), [[0.5, 1.0], [math.nan, None]]),
    "owner": (pa.struct([("id", pa.int64()), ("name", pa.string())]), [{"id": BIG[1], "name": None}, {"id": None, "name": "b"}]),
}

# None of them changes a column of the input.
STEPS = {
    "copy": lambda df: df.copy(),
    "drop nulls": lambda df: df.dropna(subset=["x", "id"]),
    "filter": lambda df: df[df.n > 0],
    "query": lambda df: df.query("x > 0 or text == 'a'"),
    "new index": lambda df: df[df.text.notna()].reset_index(drop=True),
    "named index": lambda df: df.set_index("row"),
    "twice": lambda df: df.loc[df.index.repeat(2)],
    "merge": lambda df: df.merge(pd.DataFrame({"text": ["a", "Ab"], "word": ["one", "two"]}), on="text", how="left"),
    "constant": lambda df: df.assign(constant=0.5),
    "double": lambda df: df.assign(double=df.n * 2),
    "ratio": lambda df: df.assign(ratio=df.n / 4),
    "rest": lambda df: df.assign(rest=df.id % 1000),
    "chosen": lambda df: df.assign(chosen=df.id.where(df.x > 0)),
    "filled": lambda df: df.assign(filled=df.id.fillna(0)),
    "mixed": lambda df: df.assign(mixed=[0.75 if row % 7 == 6 else 0 for row in rows(df)]),
    "rare": lambda df: df.assign(rare=["late" if row % 9 == 8 else None for row in rows(df)]),
    "mapped": lambda df: df.assign(mapped=df.text.map({"Köln": "city"})),
    "upper": lambda df: df.assign(upper=df.text.str.upper()),
    "length": lambda df: df.assign(length=df.text.str.len()),
    "number": lambda df: df.assign(number=pd.to_numeric(df.text, errors="coerce")),
    "total": lambda df: df.assign(total=df.price * 3),
    "digits": lambda df: df.assign(digits=[decimal.Decimal(row**3) / 8 for row in rows(df)]),
    "cents": lambda df: df.assign(cents=df.price.astype("float64") * 100),
    "hour": lambda df: df.assign(hour=df.local.dt.hour),
    "year": lambda df: df.assign(year=df.day.dt.year),
    "later": lambda df: df.assign(later=df.time + df.span),
    "date": lambda df: df.assign(date=df.time.dt.date),
    "bin": lambda df: df.assign(bin=pd.cut(df.x, [-5, 0, 5], labels=["low", "high"])),
    "sign": lambda df: df.assign(sign=np.where(df.x > 0, "plus", "other")),
    "items": lambda df: df.assign(items=df.ids.list.len()),
    "parts": lambda df: df.assign(parts=df.text.str.split("b")),
    "both": lambda df: df.assign(both=df.flag & (df.n > 1)),
}


def rows(df):
    return (df.row if "row" in df else df.index).tolist()


def steps_of(seed):
    names = random.Random(seed).sample(list(STEPS), 6)
    # The other steps need the column `row`.
    return sorted(names, key=lambda name: name == "named index")


def run(df, seed):
    for name in steps_of(seed):
        df = STEPS[name](df)
    return df


def step(df, seed):
    assert len(df) > 0
    return run(df, seed)


def unchanged(batch, seed):
    return batch


def table_of(seed):
    chance = random.Random(seed)
    count = chance.choice([1, 5, 40, 40, 120])
    columns = {"row": pa.array(range(count))}
    for name, (kind, values) in COLUMNS.items():
        nulls, leading_nulls = chance.choice([0, 0.05, 0.3, 0.9]), chance.choice([0, 0, count // 2])
        cells = [None if row < leading_nulls or chance.random() < nulls else chance.choice(values) for row in range(count)]
        columns[name] = pa.array(cells, kind)
    return pa.table(columns)


def nullable(kind):
    if pa.types.is_integer(kind) or pa.types.is_boolean(kind):
        return pd.api.types.pandas_dtype(str(kind).replace("uint", "UInt").replace("int", "Int").replace("bool", "boolean"))
    return pd.ArrowDtype(kind) if pa.types.is_nested(kind) or pa.types.is_decimal(kind) or pa.types.is_date(kind) else None


def without_nans(values):
    return [None if isinstance(value, float) and math.isnan(value) else value for value in values]


class Cases:
    def create(self, folder, seed):
        pq.write_table(table_of(seed), pathlib.Path(folder, "input.parquet"))

    def compare(self, folder, seed):
        """The folder `pandas` has the result of the steps, and `numpy` that of a step that changes nothing."""
        table = pq.read_table(pathlib.Path(folder, "input.parquet"))
        whole = run(table.to_pandas(types_mapper=nullable), seed)
        expected = whole.reset_index(drop=whole.index.name is None)
        self.check(pathlib.Path(folder, "pandas"), table, expected, f"seed {seed}, {steps_of(seed)}")
        self.check(pathlib.Path(folder, "numpy"), table, table.to_pandas(types_mapper=nullable), f"seed {seed}, NumPy")

    def check(self, folder, table, expected, case):
        files = [pq.read_table(file) for file in sorted(folder.glob("*.parquet"))]
        assert all(file.schema == files[0].schema for file in files), f"{case}: the files have different types"
        result = pa.concat_tables(files)
        assert result.column_names == list(expected.columns), f"{case}: {result.column_names}"
        assert result["row"].to_pylist() == expected.row.tolist(), f"{case}: other rows"
        for name in result.column_names:
            found = result[name]
            if name in table.column_names:
                untouched = table[name].take(result["row"])
                assert found.type == untouched.type, f"{case}: `{name}` is {found.type}"
                assert repr(found.to_pylist()) == repr(untouched.to_pylist()), f"{case}: `{name}` has changed"
            else:
                values = pa.array(expected[name], from_pandas=True).to_pylist()
                assert without_nans(found.to_pylist()) == without_nans(values), f"{case}: `{name}` is {found.to_pylist()}, not {values}"
