"""Give the workers of Ray Train the environment that torchrun gives its ranks.

Ray Train's own backend for torch would form the process group before any code of Faceloom runs. Its errors would name
no remedy, and would leave the attempt's resources reserved. After a failure, it would also wait for NCCL to shut down.
With :class:`PlainBackendConfig`, the ranks form the group themselves, in the same way under every launcher.
"""

import os
import socket
from collections.abc import Iterator, Mapping
from contextlib import contextmanager

import ray
import ray.train
from ray.train.backend import Backend, BackendConfig
from ray.train.collective import broadcast_from_rank_zero

_NETWORK_PREFIXES = ("NCCL_", "TORCH_NCCL_", "GLOO_")


class _PlainBackend(Backend):  # type: ignore[misc]
    """A backend that only lets each rank see the GPUs of all ranks on its node, as NCCL needs."""

    share_cuda_visible_devices = True


class PlainBackendConfig(BackendConfig):  # type: ignore[misc]
    """Selects a backend of Ray Train that forms no process group."""

    @property
    def backend_cls(self) -> type[Backend]:
        """The class of the backend."""
        return _PlainBackend


def read_network_variables() -> dict[str, str]:
    """Return this process's environment variables that configure NCCL and gloo."""
    return {name: value for name, value in os.environ.items() if name.startswith(_NETWORK_PREFIXES)}


@contextmanager
def enter_rank_environment(network_variables: Mapping[str, str]) -> Iterator[int]:
    """Set torchrun's environment variables in a worker of Ray Train, and yield its rank. All workers must call this.

    Args:
        network_variables: The driver's settings for NCCL and gloo. Those that this node has itself take precedence.
    """
    # torchrun and Ray Train have the same default, with which an error of NCCL ends the process.
    for name, value in {"TORCH_NCCL_ASYNC_ERROR_HANDLING": "1", **network_variables}.items():
        os.environ.setdefault(name, value)

    context = ray.train.get_context()
    # Each rank binds a free port, and that of rank 0 becomes the port of the rendezvous store. It stays bound, so that
    # the system does not hand it to another program that asks for any free port. With SO_REUSEADDR, the store can still
    # bind it by its number.
    with socket.socket() as reservation:
        reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reservation.bind(("", 0))
        address, port = broadcast_from_rank_zero((ray.util.get_node_ip_address(), reservation.getsockname()[1]))
        os.environ.update(
            MASTER_ADDR=address,
            MASTER_PORT=str(port),
            RANK=str(context.get_world_rank()),
            WORLD_SIZE=str(context.get_world_size()),
            LOCAL_RANK=str(context.get_local_rank()),
            LOCAL_WORLD_SIZE=str(context.get_local_world_size()),
        )
        yield context.get_world_rank()
