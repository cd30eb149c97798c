"""Loops for the tests. `fit` exchanges its gradients over sockets of its own, as `torch.distributed` does."""

import os
import pathlib
import signal
import socket
import time

from actinic import worker


def connect():
    address = os.environ["MASTER_ADDR"], int(os.environ["MASTER_PORT"])
    if os.environ["RANK"] == "0":
        with socket.create_server(address) as server:
            return [server.accept()[0] for _ in range(1, int(os.environ["WORLD_SIZE"]))]
    while True:
        try:
            return [socket.create_connection(address)]
        except ConnectionRefusedError:
            time.sleep(0.01)


def add_up(peers, array):
    def receive(peer):
        other = array.copy()
        if peer.recv_into(other, 0, socket.MSG_WAITALL) == 0:
            raise RuntimeError("Connection closed by peer")
        return other

    if worker.rank > 0:
        peers[0].sendall(array)
        return receive(peers[0])
    total = sum(map(receive, peers), array)
    for peer in peers:
        peer.sendall(total)
    return total


def fit(fault=None, mark=None):
    """Fits y = 3x - 1. The last rank has the fault in the third epoch."""
    import numpy as np

    peers = connect()
    x = np.linspace(-2, 2, 40)[worker.rank :: worker.size]
    done, line = worker.restore((0, np.zeros(2)))
    try:
        for epoch in range(done + 1, 21):
            if epoch == 3 and worker.rank == worker.size - 1 and fault and not (mark and os.path.exists(mark)):
                if mark:
                    pathlib.Path(mark).touch()
                if fault == "kill":
                    os.kill(os.getpid(), signal.SIGKILL)
                if fault == "error":
                    raise ValueError("a label is missing")
                # Until the test has killed a node.
                peers[0].recv(1)
                raise RuntimeError("Connection closed by peer")
            errors = line[0] * x + line[1] - (3 * x - 1)
            line = line - 0.5 * add_up(peers, np.array([errors @ x, errors.sum()])) / 40
            worker.save(epoch, {"loss": (errors**2).mean()}, (epoch, line))
    except ValueError:
        # As `destroy_process_group` in a `finally`: the other ranks can fail first.
        peers[0].close()
        raise
    return line.round(3)


def reduce():
    import numpy as np

    own = worker.rank + 1
    arrays = [worker.allreduce(np.full((1, 2), own, dtype)) for dtype in ("float16", "float64", "int32", "bool")]
    numbers = [worker.allreduce(own, op) for op in ("sum", "mean", "min", "max", "product")]
    mixed = worker.allreduce(0.5 if worker.rank else 0)
    return repr((numbers, mixed, [(str(array.dtype), array.tolist()) for array in arrays]))


def grow(last, per_rank, kills=False):
    """Adds to a large state in place, also while it is written. In the first group, the last rank that saves can die during a save."""
    first = bytes([worker.rank if per_rank else 0])
    done, state = worker.restore((0, bytearray(first * (3 << 20))))
    assert state == bytes([first[0] + done]) * len(state)
    for step in range(done + 1, last + 1):
        state[:] = bytes([first[0] + step]) * len(state)
        worker.save(step, {}, (step, state), per_rank=per_rank)
        state[:] = bytes(len(state))
        is_victim = worker.rank == (worker.size - 1 if per_rank else 0) and os.environ.get("TORCHELASTIC_RESTART_COUNT") == "0"
        if kills and is_victim and step == 2:
            os.kill(os.getpid(), signal.SIGKILL)
    return done


def fail_after_save():
    worker.save(1, {}, bytes(3 << 20))
    raise ValueError("a label is missing")


def fail_beside_save():
    if worker.rank == 0:
        worker.save(1, {}, bytes(200 << 20), per_rank=True)
    worker.allreduce(0)
    if worker.rank == 1:
        raise ValueError("a label is missing")


def first_bytes():
    try:
        worker.restore()
    except ValueError as error:
        assert "restore_rank" in str(error)
        return [worker.restore_rank(rank)[1][0] for rank in range(worker.saved_ranks)]
