"""The sizes and the seeded inputs of the sections about inference and serving. It needs no PyTorch, so it loads quickly."""

from dataclasses import dataclass
from typing import Any

import numpy as np  # type: ignore[import-not-found]

# The number of different blocks. A dataset repeats them.
BLOCKS = 4


@dataclass(frozen=True)
class Sizes:
    rows: int
    # The image network: the pixels of a side, the channels of its first stage, and the blocks of each stage.
    side: int
    channels: int
    stages: tuple[int, ...]
    # The encoder.
    vocabulary: int
    tokens: int
    width: int
    layers: int


SIZES = {
    # Those of ResNet-50 and BERT-base.
    "large": Sizes(rows=256, side=224, channels=64, stages=(3, 4, 6, 3), vocabulary=30_522, tokens=128, width=768, layers=12),
    "small": Sizes(rows=64, side=64, channels=32, stages=(1, 1, 1, 1), vocabulary=30_522, tokens=64, width=256, layers=2),
    "tiny": Sizes(rows=64, side=32, channels=4, stages=(1,), vocabulary=100, tokens=8, width=64, layers=1),
}


class Inputs:
    """`kind` is `images` or `tokens`."""

    def __init__(self, kind: str, size: str) -> None:
        self.kind = kind
        self.sizes = SIZES[size]

    def array(self, block: int) -> Any:
        """A matrix with one input in each row."""
        sizes = self.sizes
        random = np.random.default_rng(block)
        if self.kind == "tokens":
            return random.integers(sizes.vocabulary, size=(sizes.rows, sizes.tokens))
        noise = random.integers(128, size=(sizes.rows, sizes.side * sizes.side * 3), dtype="uint8")
        # Images of noise alone would all get the same scores.
        return noise + random.integers(128, size=(sizes.rows, 1), dtype="uint8")

    def tables(self) -> list[Any]:
        import pyarrow as pa  # type: ignore[import-not-found]

        arrays = map(self.array, range(BLOCKS))
        return [pa.table({"input": pa.FixedSizeListArray.from_arrays(array.reshape(-1), array.shape[1])}) for array in arrays]

    def streams(self) -> list[bytes]:
        """The tables as Rust reads them."""
        import pyarrow as pa

        streams = []
        for table in self.tables():
            stream = pa.BufferOutputStream()
            with pa.ipc.new_stream(stream, table.schema) as writer:
                writer.write_table(table)
            streams.append(stream.getvalue().to_pybytes())
        return streams
