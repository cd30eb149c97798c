"""A stand-in for the module `torch`. After a device-side assert, each call of its CUDA fails."""


class AcceleratorError(RuntimeError):
    pass


class Cuda:
    has_failed = False

    def is_initialized(self):
        return True

    def current_stream(self):
        return self

    def synchronize(self):
        if self.has_failed:
            raise AcceleratorError("CUDA error: device-side assert triggered")

    query = synchronize


cuda = Cuda()


def embed(tokens):
    """Doubles the tokens. A negative one lies beyond the table."""
    if min(tokens) < 0:
        cuda.has_failed = True
    cuda.synchronize()
    return [2 * token for token in tokens]
