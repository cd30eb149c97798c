"""The part of PyTorch that the runner uses, with tensors of bytes or floats on the CPU, and a CUDA that can fail for good."""

import types

strided = "strided"
uint8 = "uint8"
float32 = "float32"
has_failed = False


def numpy():
    return __import__("numpy")


class Tensor:
    __torch_dispatch__ = None
    layout = strided
    device = "cpu"
    is_cuda = is_nested = is_quantized = False

    def __init__(self, array):
        self.array = array
        self.dtype = array.dtype.name
        self.shape = array.shape
        self.nbytes = array.nbytes

    def __getitem__(self, part):
        return Tensor(self.array[part])

    def detach(self):
        return self

    def clone(self):
        return Tensor(self.array.copy())

    def copy_(self, other):
        self.array[...] = other.array
        return self

    def view(self, form):
        return Tensor(self.array.view(form) if isinstance(form, str) else self.array.reshape(form))


def tensor(numbers):
    return Tensor(numpy().array(numbers, float32))


def empty(size, dtype, device):
    return Tensor(numpy().empty(size, dtype))


def frombuffer(memory, dtype):
    return Tensor(numpy().frombuffer(memory, dtype))


def query():
    if has_failed:
        raise RuntimeError("CUDA error: device-side assert triggered")


def fail(log):
    global has_failed
    with open(log, "a") as file:
        file.write(".")
    has_failed = True
    query()


cuda = types.SimpleNamespace(is_initialized=lambda: True, current_stream=lambda: types.SimpleNamespace(query=query))
