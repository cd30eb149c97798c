"""The encoded values of Actinic: MessagePack, with large data in separate buffers.

A tensor is the list of a type code, a shape, and bytes or the index of a buffer. NumPy is imported for the first tensor.
Other values that MessagePack lacks are maps with one key, such as `FRAME`; `value/forms.rs` and `kept.rs` describe them.
"""

from __future__ import annotations

import functools
import importlib
import math
import struct
import sys
from collections.abc import AsyncIterator, Iterator, Mapping
from collections.abc import Set as AbstractSet
from typing import Any

import actinic_device
import actinic_torch
from actinic_memory import Buffer

# By the codes of `DType`.
DTYPES = (
    "float32", "float64", "int8", "int16", "int32", "int64", "uint8", "uint16", "uint32", "uint64", "float16", "bfloat16",
)  # fmt: skip
ITEM_BYTES = (4, 8, 1, 2, 4, 8, 1, 2, 4, 8, 2, 2)
INLINE_BYTES_MAX = 256
DEPTH_MAX = 128
FRAME = "\0frame"
BOOLEANS = "\0booleans"
TORCH = "\0torch"
DEVICE = "\0device"
SLOT = "\0slot"

# The number that follows a marker: a value, or a length.
NUMBERS = {marker: struct.Struct(">" + kind) for marker, kind in zip(range(0xCA, 0xD4), "fdBHIQbhiq")}
LENGTHS = {marker: struct.Struct(">" + kind) for marker, kind in zip(b"\xc4\xc5\xc6\xd9\xda\xdb\xdc\xdd\xde\xdf", "BHIBHIHIHI")}
BYTES_MARKERS = b"\xc4\xc5\xc6"
CONSTANTS = {0xC0: None, 0xC2: False, 0xC3: True}
BUFFER_INDEX = b"\xd6B"
# A `None` within `Some`.
MARK = b"\xd4S"

pack_length = struct.Struct(">BI").pack
pack_signed = struct.Struct(">Bq").pack
pack_unsigned = struct.Struct(">BQ").pack
pack_float = struct.Struct(">Bd").pack


@functools.cache
def numpy() -> Any:
    return importlib.import_module("numpy")


@functools.cache
def dtype_of(code: int) -> Any:
    name = DTYPES[code]
    return numpy().dtype(importlib.import_module("ml_dtypes").bfloat16 if name == "bfloat16" else name)


@functools.cache
def code_of(dtype: Any) -> int:
    if dtype.name not in DTYPES:
        raise TypeError(f"an array of {dtype} cannot be sent to Rust; convert it to numbers or to a list")
    return DTYPES.index(dtype.name)


class Reader:
    """Decodes a value."""

    def __init__(self, meta: bytes, buffers: list[Buffer]) -> None:
        self.meta = meta
        self.at = 0
        self.buffers = buffers
        # The tensors of the result that is being read from its device.
        self.slots: list[Any] = []

    def read(self) -> Any:
        marker = self.meta[self.at]
        self.at += 1
        if marker < 0x80:
            return marker
        if marker >= 0xE0:
            return marker - 0x100
        if marker < 0x90:
            return self.read_map(marker - 0x80)
        if marker < 0xA0:
            return self.read_list(marker - 0x90)
        if marker < 0xC0:
            return self.take(marker - 0xA0).decode()
        if marker in CONSTANTS:
            return CONSTANTS[marker]
        if marker in NUMBERS:
            return self.number(NUMBERS[marker])
        if marker not in LENGTHS:
            return self.read_extension()
        length = self.number(LENGTHS[marker])
        if marker >= 0xDC:
            return self.read_list(length) if marker <= 0xDD else self.read_map(length)
        return self.take(length).decode() if marker >= 0xD9 else self.take(length)

    def take(self, size: int) -> bytes:
        self.at += size
        return self.meta[self.at - size : self.at]

    def number(self, form: struct.Struct) -> Any:
        self.at += form.size
        return form.unpack_from(self.meta, self.at - form.size)[0]

    def read_extension(self) -> bytes | None:
        self.at -= 1
        kind = self.take(2)
        if kind == MARK:
            self.at += 1
            return None
        if kind != BUFFER_INDEX:
            raise TypeError("a MessagePack extension cannot be sent to Python")
        return bytes(self.buffers[int.from_bytes(self.take(4), "little")].memory())

    def read_memory(self, size: int | None) -> Any:
        """Bytes as a writable buffer. `None` if something else follows, or they have another size."""
        start = self.at
        if self.meta.startswith(BUFFER_INDEX, start):
            self.at += len(BUFFER_INDEX)
            buffer = self.buffers[int.from_bytes(self.take(4), "little")]
            if size in (None, buffer.size):
                return buffer.memory()
        elif self.meta[start] in BYTES_MARKERS:
            data = self.read()
            if size in (None, len(data)):
                return bytearray(data)
        self.at = start
        return None

    def read_torch(self) -> Any:
        self.expect_triple()
        name, shape, memory = self.read(), self.read(), self.read_memory(None)
        if memory is None:
            raise TypeError("a tensor has no numbers")
        if name in (*DTYPES, "bool") and "torch" not in sys.modules and not importlib.import_module("importlib.util").find_spec("torch"):
            return numpy().frombuffer(memory, "bool" if name == "bool" else dtype_of(DTYPES.index(name))).reshape(shape)
        return actinic_torch.from_memory(name, shape, memory)

    def read_from_device(self) -> Any:
        self.expect_triple()
        place, fetched = self.read(), self.read()
        self.slots = actinic_device.read(place, fetched)
        return self.read()

    def expect_triple(self) -> None:
        if self.take(1) != b"\x93":
            raise TypeError("a key that begins with a zero byte cannot be sent to Python")

    def read_map(self, length: int) -> Any:
        entries = {}
        for _ in range(length):
            key = hashable(self.read())
            if length == 1 and key == TORCH:
                return self.read_torch()
            if length == 1 and key == DEVICE:
                return self.read_from_device()
            if length == 1 and key == SLOT:
                return self.slots[self.read()]
            entries[key] = self.read()
        if BOOLEANS in entries and hasattr(entries[BOOLEANS], "view"):
            return entries[BOOLEANS].view("bool")
        return read_frame(*entries[FRAME]) if FRAME in entries else entries

    def read_list(self, length: int) -> Any:
        if length != 3:
            return [self.read() for _ in range(length)]
        code, shape = self.read(), self.read()
        size = tensor_bytes(code, shape)
        if size is not None and (memory := self.read_memory(size)) is not None:
            return numpy().ndarray(shape, dtype_of(code), memory)
        return [code, shape, self.read()]


def tensor_bytes(code: Any, shape: Any) -> int | None:
    """The size of the numbers, if a tensor can begin with these two values."""
    if type(code) is not int or type(shape) is not list or not 0 <= code < len(DTYPES):
        return None
    for extent in shape:
        if type(extent) is not int or extent < 0:
            return None
    return int(math.prod(shape)) * ITEM_BYTES[code]


def hashable(key: Any) -> Any:
    return tuple(map(hashable, key)) if type(key) is list else key


class OnDevice:
    """A result whose tensors stay in this process, under `key`."""

    def __init__(self, key: int, value: Any) -> None:
        self.key = key
        self.value = value


class Writer:
    """Encodes a value. Its buffers are views of the value's bytes, arrays and tensors."""

    def __init__(self) -> None:
        self.meta = bytearray()
        self.buffers: list[Any] = []
        # The tensors so far, within an `OnDevice`.
        self.slots: list[Any] | None = None

    def write(self, value: Any, depth: int = 0) -> None:
        if depth > DEPTH_MAX:
            raise ValueError(f"a value with a cycle or more than {DEPTH_MAX} levels cannot be sent to Rust")
        if type(value) is getattr(sys.modules.get("numpy"), "ndarray", None):
            self.write_array(value, depth)
        elif value is None:
            self.meta.append(0xC0)
        elif isinstance(value, bool):
            self.meta.append(0xC3 if value else 0xC2)
        elif isinstance(value, int):
            self.write_int(value)
        elif isinstance(value, float):
            self.meta += pack_float(0xCB, value)
        elif isinstance(value, str):
            text = value.encode()
            self.meta += pack_length(0xDB, len(text)) + text
        elif isinstance(value, (list, tuple)):
            self.write_length(0x90, 0xDD, len(value))
            for item in value:
                self.write(item, depth + 1)
        elif isinstance(value, (dict, Mapping)):
            self.write_length(0x80, 0xDF, len(value))
            for key, item in value.items():
                self.write(key, depth + 1)
                self.write(item, depth + 1)
        elif isinstance(value, (bytes, bytearray)):
            self.write_bytes(value)
        elif actinic_torch.is_of_torch(value):
            self.write_torch(value, depth)
        elif isinstance(value, OnDevice):
            self.write_on_device(value, depth)
        else:
            self.write(plain(value), depth + 1)

    def write_torch(self, value: Any, depth: int) -> None:
        if not actinic_torch.is_dense(value):
            self.write({TORCH: (actinic_torch.SAVED, (), actinic_torch.save(value))}, depth)
        elif self.slots is not None:
            self.write({SLOT: len(self.slots)}, depth)
            self.slots.append(value)
        else:
            self.meta.append(0x81)
            self.write(TORCH)
            self.meta.append(0x93)
            self.write(actinic_torch.type_name(value))
            self.write(tuple(value.shape))
            numbers = actinic_torch.TensorBuffer(value)
            self.write_bytes(numbers.on_host() if len(numbers) <= INLINE_BYTES_MAX else numbers)

    def write_on_device(self, result: OnDevice, depth: int) -> None:
        """Writes the pair of the structure and the place."""
        self.meta.append(0x92)
        self.slots = []
        self.write(result.value, depth)
        tensors, self.slots = self.slots, None
        self.write(actinic_device.hold(result.key, tensors))

    def write_length(self, short: int, long: int, length: int) -> None:
        """The codec accepts an enum only as a map with the short marker."""
        if length < 16:
            self.meta.append(short + length)
        else:
            self.meta += pack_length(long, length)

    def write_int(self, value: int) -> None:
        if 0 <= value < 0x80:
            self.meta.append(value)
        elif -(2**63) <= value < 2**64:
            self.meta += pack_signed(0xD3, value) if value < 0 else pack_unsigned(0xCF, value)
        else:
            raise OverflowError("an integer of more than 64 bits cannot be sent to Rust")

    def write_bytes(self, data: Any) -> None:
        if len(data) <= INLINE_BYTES_MAX:
            self.meta += pack_length(0xC6, len(data))
            self.meta += data
        else:
            self.meta += BUFFER_INDEX + len(self.buffers).to_bytes(4, "little")
            self.buffers.append(data)

    def write_array(self, array: Any, depth: int) -> None:
        if array.dtype.kind in "MmOSTU":
            # `tolist` would turn nanoseconds into integers.
            self.write(array[()] if array.ndim == 0 else list(array) if array.dtype.kind in "Mm" else array.tolist(), depth + 1)
            return
        if array.dtype.kind == "b":
            self.write({BOOLEANS: array.view("uint8")}, depth)
            return
        code = code_of(array.dtype)
        self.meta += bytes((0x93, code))
        self.write_length(0x90, 0xDD, array.ndim)
        for extent in array.shape:
            self.write_int(extent)
        if not array.dtype.isnative:
            array = array.astype(dtype_of(code))
        self.write_bytes(array.tobytes() if array.nbytes <= INLINE_BYTES_MAX else array.ravel().view("uint8"))


def encode(message: Any) -> Writer:
    writer = Writer()
    # The message around a value does not count as a level.
    writer.write(message, -1)
    return writer


def plain(value: Any) -> Any:
    """Converts a value into one of the types that have an encoded form."""
    if isinstance(value, AbstractSet):
        return list(value)
    if hasattr(type(value), "__dataclass_fields__"):
        return {field.name: getattr(value, field.name) for field in importlib.import_module("dataclasses").fields(value)}
    if isinstance(value, getattr(sys.modules.get("numpy.ma"), "MaskedArray", ())):
        raise TypeError("a masked array cannot be sent to Rust; send `.filled(value)`, or its data and its mask")
    if isinstance(value, classes("pandas", "DataFrame", "Series") + classes("polars", "DataFrame") + classes("pyarrow", "Table", "RecordBatch")):
        return frame_forms(value)
    if any(value is missing for missing in classes("pandas", "NA", "NaT")):
        return None
    if isinstance(value, classes("datetime", "date", "time")):
        return value.isoformat()
    if isinstance(value, classes("datetime", "timedelta")):
        return duration((value.days * 86_400 + value.seconds) * 10**9 + value.microseconds * 1_000 + getattr(value, "nanoseconds", 0))
    if isinstance(value, classes("decimal", "Decimal") + classes("uuid", "UUID") + classes("pathlib", "PurePath")):
        return str(value)
    if isinstance(value, classes("numpy", "datetime64", "timedelta64")):
        return numpy_time(value)
    if hasattr(type(value), "__array__"):
        return value.item() if isinstance(value, numpy().generic) else numpy().asarray(value)
    advice = "; read its items with `stream`" if isinstance(value, (Iterator, AsyncIterator)) else ""
    raise TypeError(f"a value of the type {type(value).__qualname__} cannot be sent to Rust{advice}")


def classes(module: str, *names: str) -> tuple[Any, ...]:
    """None of them unless the program has imported their module."""
    return tuple(getattr(sys.modules[module], name) for name in names) if module in sys.modules else ()


def duration(nanoseconds: int) -> dict[str, int]:
    """The form of Rust's `Duration`."""
    if nanoseconds < 0:
        raise ValueError("a negative duration cannot be sent to Rust; send its seconds")
    return {"secs": nanoseconds // 10**9, "nanos": nanoseconds % 10**9}


def numpy_time(value: Any) -> Any:
    if numpy().isnat(value):
        return None
    if value.dtype.kind == "M":
        # Rust's parsers need a whole date, and a time with its seconds.
        unit = {"Y": "D", "M": "D", "W": "D", "h": "s", "m": "s"}.get(numpy().datetime_data(value.dtype)[0])
        return str(numpy().datetime_as_string(value, unit=unit))
    seconds, rest = divmod(value, numpy().timedelta64(1, "s"))
    return duration(int(seconds) * 10**9 + int(rest // numpy().timedelta64(1, "ns")))


def frame_forms(frame: Any) -> Any:
    """A frame as an Arrow stream, and also as an array if that has all its numbers exactly."""
    array = exact_array(frame)
    is_pandas = isinstance(frame, classes("pandas", "DataFrame", "Series"))
    has_labels = is_pandas and not frame.index.equals(sys.modules["pandas"].RangeIndex(len(frame)))
    if is_pandas and frame.ndim == 1:
        if not has_labels:
            return frame.tolist() if array is None else array
        frame = frame.to_frame("value" if frame.name is None else frame.name)
    elif is_pandas and frame.index.names == [None] and frame.index.dtype.kind == "i":
        # The numbers of the rows that a filter has left.
        has_labels = False
    try:
        arrow = importlib.import_module("pyarrow")
    except ModuleNotFoundError:
        if array is None:
            raise
        return {FRAME: [None, array]}
    table = arrow.Table.from_pandas(frame, preserve_index=has_labels) if is_pandas else arrow.table(frame)
    batch = arrow.record_batch([column.combine_chunks() for column in table.columns], schema=table.schema)
    stream = arrow.BufferOutputStream()
    with arrow.ipc.new_stream(stream, table.schema) as writer:
        writer.write_batch(batch)
    # Rust would also read shorter bytes as a list of numbers. A reader stops before the padding.
    return {FRAME: [stream.getvalue().to_pybytes().ljust(INLINE_BYTES_MAX + 1, b"\0"), array]}


def exact_array(frame: Any) -> Any:
    try:
        array = numpy().asarray(frame)
    except (TypeError, ValueError):
        return None
    if array.dtype.kind != "f":
        return array if array.dtype.kind in "biu" else None
    kinds = frame.dtypes if hasattr(frame, "dtypes") else frame.schema.types
    integers = [at for at, kind in enumerate(kinds if array.ndim == 2 else [kinds]) if "int" in str(kind).lower()]
    columns = array[:, integers] if array.ndim == 2 else array if integers else array[:0]
    return None if (abs(columns) >= 2.0 ** (numpy().finfo(array.dtype).nmant + 1)).any() else array


def read_frame(stream: bytes | None, array: Any) -> Any:
    if array is not None:
        return array
    table = importlib.import_module("pyarrow").ipc.open_stream(stream).read_all()
    if not importlib.import_module("importlib.util").find_spec("pandas"):
        return table
    frame = table.to_pandas()
    for name, column in zip(table.column_names, table.columns):
        if name in frame.columns and would_round(column.combine_chunks()):
            frame[name] = importlib.import_module("pandas").arrays.ArrowExtensionArray(column)
    return frame


def would_round(column: Any, has_nulls: bool = False) -> bool:
    """Whether `to_pandas` would change an integer. It converts those beside a null into floats."""
    types = importlib.import_module("pyarrow").types
    has_nulls = has_nulls or column.null_count > 0
    if types.is_struct(column.type):
        return any(would_round(field, has_nulls) for field in column.flatten())
    if types.is_nested(column.type):
        return hasattr(column, "values") and would_round(column.values)
    if not has_nulls or not types.is_integer(column.type):
        return False
    extremes = importlib.import_module("pyarrow.compute").min_max(column).as_py().values()
    return any(extreme is not None and abs(extreme) > 2**53 for extreme in extremes)
