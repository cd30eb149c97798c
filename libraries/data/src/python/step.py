"""Converts the batches of a step between Arrow and its format. The Rust type `BatchFormat` lists the conversions.

A type never depends on the values of a batch where that could change a value. So integers in pandas can always hold a null.
Floats have only NaN for both null and NaN. A true NaN therefore gets a mark in its payload, which copies and arithmetic keep.

Calls overlap. Each converts its batch and its result on its own thread, while the main thread runs the user's code for another batch.
"""

from __future__ import annotations

import functools
import importlib
import sys
import threading
from collections.abc import Callable, Mapping
from typing import Any

pa: Any = importlib.import_module("pyarrow")
tensors: Any = importlib.import_module("actinic_step_tensors")
on_main_thread: Callable[[Callable[[], Result]], Result] = importlib.import_module("actinic_runner").on_main_thread

# For each input column: its type, and the `dtype` that the step got for it.
Given = dict[str, tuple[Any, Any]]

# Marks a result without rows and columns; see `blank.rs`.
BLANK = {"actinic.blank": ""}

EXACT_IN_FLOAT = 2**53

# A quiet NaN with the highest bit of its payload set, by the bytes of the float. It stays so when the width changes.
MARKED_NAN = {2: 0x7F00, 4: 0x7FE0_0000, 8: 0x7FFC_0000_0000_0000}


def numpy() -> Any:
    return importlib.import_module("numpy")


def bits(floats: Any) -> Any:
    return floats.view(f"u{floats.itemsize}")


def marked_floats(column: Any) -> Any:
    floats = column.to_numpy(zero_copy_only=False).copy()
    is_null = column.is_null().to_numpy(zero_copy_only=False)
    bits(floats)[numpy().isnan(floats) & ~is_null] = MARKED_NAN[floats.itemsize]
    return floats


def unmarked_floats(floats: Any) -> Any:
    floats = numpy().array(floats)
    without_sign = bits(floats) & (2 ** (8 * floats.itemsize - 1) - 1)
    is_nan = numpy().isnan(floats)
    is_null = is_nan & (without_sign != MARKED_NAN[floats.itemsize])
    floats[is_nan] = numpy().nan
    return pa.array(floats, mask=is_null)


def is_time(kind: Any) -> bool:
    return bool(pa.types.is_timestamp(kind) or pa.types.is_duration(kind))


@functools.cache
def keep_integers_exact() -> None:
    """pandas turns the integers beside a null into floats: within the lists and structs that `map` gets, and in its results."""
    pd = importlib.import_module("pandas")
    arrow_arrays = pd.arrays.ArrowExtensionArray
    to_numpy = arrow_arrays.to_numpy

    def to_objects(self: Any, dtype: Any = None, *args: Any, **named: Any) -> Any:
        values = to_numpy(self, dtype, *args, **named)
        if isinstance(self.dtype, pd.ArrowDtype) and pa.types.is_nested(self.dtype.pyarrow_dtype) and values.dtype.kind == "O":
            is_valid = ~self.isna()
            values = values.copy()
            values[is_valid] = pa.array(self[is_valid]).to_pandas(integer_object_nulls=True).to_numpy()
        return values

    def with_nulls(plain_map: Callable[..., Any]) -> Callable[..., Any]:
        def exact_map(self: Any, mapper: Any, *args: Any, **named: Any) -> Any:
            def call(value: Any) -> Any:
                result = mapper(value)
                return pd.NA if result is None else result

            return plain_map(self, call if callable(mapper) else mapper, *args, **named)

        return exact_map

    arrow_arrays.to_numpy = to_objects
    for arrays in (arrow_arrays, pd.arrays.IntegerArray):
        arrays.map = with_nulls(arrays.map)


def pandas_column(column: Any) -> Any:
    pd = importlib.import_module("pandas")
    kind = column.type
    if pa.types.is_floating(kind):
        return marked_floats(column)
    if pa.types.is_integer(kind):
        return column.to_pandas(types_mapper=lambda _: masked_type(kind))
    if pa.types.is_boolean(kind):
        return column.to_pandas(types_mapper=lambda _: pd.BooleanDtype())
    if is_time(kind) or pa.types.is_string(kind) or pa.types.is_binary(kind) or pa.types.is_null(kind):
        return column.to_pandas()
    return pd.arrays.ArrowExtensionArray(column)


def masked_type(integers: Any) -> Any:
    sign = "U" if pa.types.is_unsigned_integer(integers) else ""
    return getattr(importlib.import_module("pandas"), f"{sign}Int{integers.bit_width}Dtype")()


def numpy_column(column: Any) -> Any:
    kind = column.type
    if pa.types.is_floating(kind):
        return marked_floats(column)
    is_whole = pa.types.is_integer(kind) or pa.types.is_boolean(kind)
    if is_time(kind) or pa.types.is_date(kind) or (is_whole and column.null_count == 0):
        return column.to_numpy(zero_copy_only=False).copy()
    if pa.types.is_fixed_size_list(kind) and column.null_count == 0:
        items = numpy_column(column.flatten())
        if items.dtype.kind != "O":
            return items.reshape(len(column), kind.list_size, *items.shape[1:])
    return numpy().fromiter(column.to_pylist(), object, len(column))


def mapped_column(data: Any, rows: int, empty: Any) -> Any:
    """As `numpy_column`, but a view of the column's bytes. `empty` is the column without rows."""
    template = numpy_column(empty)
    array = data.view(template.dtype).reshape(rows, *template.shape[1:])
    if array.dtype.kind == "f":
        bits(array)[numpy().isnan(array)] = MARKED_NAN[array.itemsize]
    return array


def read_rows(stream: bytes) -> Any:
    return pa.ipc.open_stream(stream).read_next_batch().replace_schema_metadata()


def read_batch(batch_format: str, empty: bytes, numbers: dict[str, Any], others: bytes) -> tuple[Any, Given]:
    """Converts the fields of the Rust type `Input`. For the format `Torch`, it gives arrays."""
    rows = read_rows(others)
    if batch_format == "Arrow":
        return pa.table(rows), {}
    convert = pandas_column if batch_format == "Pandas" else numpy_column
    columns = read_rows(empty)
    batch: Any = {
        name: mapped_column(numbers[name], rows.num_rows, column) if name in numbers else convert(rows[name])
        for name, column in zip(columns.schema.names, columns.columns)
    }
    if batch_format == "Pandas":
        keep_integers_exact()
        batch = importlib.import_module("pandas").DataFrame(batch)
    return batch, {field.name: (field.type, batch[field.name].dtype) for field in columns.schema}


def as_before(values: Any, kind: Any) -> Any:
    """Objects in the type of the input column with their name. `None` unless that holds them all exactly."""
    try:
        column = pa.array(values, kind)
    except (pa.ArrowException, TypeError, ValueError, OverflowError):
        return None
    # The texts also tell `1` from `1.0`, and find a NaN equal to itself.
    is_exact = pa.types.is_string(kind) or repr(column.to_pylist()) == repr(list(values))
    return column if is_exact else None


def arrow_column(values: Any, given: tuple[Any, Any] | None) -> Any:
    """`given` has the type of the input column with the same name, and the `dtype` that the step got for it."""
    if isinstance(values, (pa.Array, pa.ChunkedArray)):
        return values
    if isinstance(values, (list, tuple)):
        values = numpy().fromiter(values, object, len(values))
    if not hasattr(values, "dtype"):
        values = numpy().asarray(values)
    if values.ndim == 0:
        raise TypeError("it is one value, and needs one for each row")
    kind, dtype = given or (None, None)
    has_same_dtype = given is not None and values.dtype == dtype
    is_numpy = isinstance(values.dtype, numpy().dtype)
    if values.ndim > 1:
        items = arrow_column(values.reshape(len(values) * values.shape[1], *values.shape[2:]), None)
        column = pa.FixedSizeListArray.from_arrays(items, values.shape[1])
    elif is_numpy and values.dtype.kind == "f" and not numpy().ma.isMaskedArray(values):
        column = unmarked_floats(values)
    elif is_numpy and values.dtype.kind == "O":
        column = as_before(values, kind) if has_same_dtype else None
        return pa.array(values, from_pandas=True) if column is None else column
    else:
        column = pa.array(values, from_pandas=True)
    has_same_shape = values.ndim == 1 or column.type.list_size == getattr(kind, "list_size", None)
    return column.cast(kind) if has_same_dtype and has_same_shape else column


def large_integers(batch: Any, given: Given) -> dict[str, Any]:
    """For each column of integers, the nearest floats of the values that no float holds. Taken before the step can change the batch."""
    found = {}
    for name, (kind, _) in given.items():
        if kind in (pa.int64(), pa.uint64()):
            values = pa.array(batch[name], kind, from_pandas=True).drop_null().to_numpy()
            large = values[(values > EXACT_IN_FLOAT) | (values < -EXACT_IN_FLOAT)]
            floats = large.astype("f8")
            with numpy().errstate(invalid="ignore"):
                found[name] = floats[floats.astype(large.dtype) != large]
    return found


def check_not_rounded(table: Any, large: dict[str, Any]) -> None:
    for name, floats in large.items():
        if name in table.column_names and table[name].type == pa.float64() and numpy().isin(table[name].to_numpy(), floats).any():
            raise ValueError(f"the step has rounded the integers of the column `{name}` to floats; keep its type, or cast it before the step")


def pandas_columns(frame: Any) -> list[tuple[Any, Any]]:
    """The named levels of the index, and then the columns."""
    levels = [name for name in frame.index.names if name is not None and name not in frame.columns]
    return [(name, frame.index.get_level_values(name).to_series()) for name in levels] + list(frame.items())


def pandas_class(name: str) -> Any:
    """No class unless the program has imported pandas."""
    return getattr(sys.modules.get("pandas"), name, ())


def copied(column: Any) -> Any:
    """One array of Arrow with buffers of its own."""
    return column.combine_chunks() if isinstance(column, pa.ChunkedArray) else pa.concat_arrays([column])


class Result:
    """The result of the user's code for one batch.

    That code may reuse its buffers and lists for the next batch. So the constructor copies each column, and converts those with objects.
    `encode` does the rest, and can run beside the next batch.
    """

    def __init__(self, result: Any, given: Given) -> None:
        self.given = given
        self.schema = None
        if isinstance(result, pandas_class("DataFrame")):
            named = pandas_columns(result)
        elif isinstance(result, Mapping):
            named = list(result.items())
        elif hasattr(result, "__arrow_c_stream__") and hasattr(result, "columns"):
            table = pa.table(result)
            self.schema = table.schema.remove_metadata()
            named = list(zip(table.column_names, table.columns))
        else:
            raise TypeError(f"a step must return a data frame, a table or a `dict` of arrays, and not {type(result).__name__}")
        if not named and len(result) > 0:
            raise ValueError("the result of a step needs a column")
        self.columns: dict[str, Any] = {}
        for label, values in named:
            name = str(label)
            if name in self.columns:
                raise ValueError(f"the result has two columns with the name `{name}`")
            self.columns[name] = self.copy(name, values)

    def copy(self, name: str, values: Any) -> Any:
        if tensors.is_tensor(values):
            return tensors.Output(values)
        arrays = (getattr(sys.modules.get("numpy"), "ndarray", ()), pandas_class("Series"))
        if isinstance(values, arrays) and values.dtype.kind != "O":
            return values.copy()
        return copied(self.convert(name, values))

    def convert(self, name: str, values: Any) -> Any:
        try:
            array = values.to_numpy() if isinstance(values, tensors.Output) else values
            return arrow_column(array, self.given.get(name))
        except (pa.ArrowException, TypeError, ValueError, OverflowError) as error:
            raise TypeError(f"the column `{name}` of the result has no type of Arrow: {error}") from None

    def encode(self, large: dict[str, Any]) -> bytes:
        table = pa.table({name: self.convert(name, values) for name, values in self.columns.items()}, schema=self.schema)
        check_not_rounded(table, large)
        if not self.columns:
            table = pa.schema([(name, pa.null()) for name in self.given], BLANK).empty_table()
        arrays = [column.chunk(0) if column.num_chunks == 1 else column.combine_chunks() for column in table.columns]
        stream = pa.BufferOutputStream()
        with pa.ipc.new_stream(stream, table.schema) as writer:
            writer.write_batch(pa.record_batch(arrays, schema=table.schema))
        return bytes(stream.getvalue())


class Step:
    def __init__(self, function: Callable[[Any], Any]) -> None:
        self.function = function
        self.first_call = threading.Lock()
        self.has_run = False

    def __call__(self, batch_format: str, has_gpu: bool, fields: dict[str, Any]) -> bytes:
        # The first call runs alone. Its conversions import packages, and two threads that import the same package can see half of it.
        with self.first_call:
            if not self.has_run:
                self.has_run = True
                return self.run(batch_format, has_gpu, fields)
        return self.run(batch_format, has_gpu, fields)

    def run(self, batch_format: str, has_gpu: bool, fields: dict[str, Any]) -> bytes:
        batch, given = read_batch(batch_format, **fields)
        large = large_integers(batch, given)
        if batch_format == "Torch":
            inputs = tensors.Inputs(batch, has_gpu)
            result = on_main_thread(lambda: Result(self.function(batch | inputs.take()), given))
            inputs.wait()
        else:
            result = on_main_thread(lambda: Result(self.function(batch), given))
        return result.encode(large)


def adapt(target: Any, args: Any, apply: Callable[[Any, Any], Any]) -> Step:
    """A class gets the arguments once, and a function after each batch."""
    if isinstance(target, type):
        instance = apply(target, args)
        if not callable(instance):
            raise TypeError(f"the class {target.__name__} needs a method `__call__(self, batch)`")
        return Step(instance)
    return Step(lambda batch: apply(lambda *more, **named: target(batch, *more, **named), args))
