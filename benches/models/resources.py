"""Takes memory of a GPU, for the checks in src/resources.rs."""

import torch  # type: ignore[import-not-found]


class Holder:
    """Keeps a part of the memory of the first visible GPU."""

    def __init__(self) -> None:
        self.kept: list[torch.Tensor] = []

    def devices(self) -> list[tuple[str, str]]:
        """The name and the UUID of each device that CUDA shows."""
        found = [torch.cuda.get_device_properties(index) for index in range(torch.cuda.device_count())]
        return [(device.name, f"GPU-{device.uuid}") for device in found]

    def take(self, part: float) -> int:
        """Allocates and fills this part of the whole memory. Returns the bytes."""
        _, total = torch.cuda.mem_get_info()
        size = int(part * total)
        self.kept.append(torch.ones(size, dtype=torch.uint8, device="cuda"))
        torch.cuda.synchronize()
        return size
