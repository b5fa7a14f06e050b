"""Configure the workers of a run: the resources that each one needs, and how many fit into a cluster."""

from collections.abc import Mapping

from pydantic import Field

from faceloom.config import Section
from faceloom.errors import UserError
from faceloom.host.gpu.device import Device


class PoolConfig(Section):
    """A pool of workers."""

    workers: int = Field(0, ge=0)
    """Number of workers. 0 uses as many as fit into the cluster, and adapts when nodes join or leave. With any other
    number, the run requests that many workers and waits for them.
    """
    cpus: float = Field(1.0, gt=0)
    """CPUs that Ray reserves for each worker."""
    deadline_s: float = Field(3600.0, gt=0)
    """Time limit for one item, in seconds. A worker that exceeds it is killed, and the item is retried once."""

    @property
    def needs(self) -> dict[str, float]:
        """The amount of each resource that Ray reserves for one worker."""
        return {"CPU": self.cpus}


class WorkersConfig(PoolConfig):
    """The only pool of a run."""

    gpus: float = Field(0.0, ge=0)
    """GPUs that Ray reserves for each worker. A worker sees only the GPUs it reserves."""
    threads: int = Field(1, ge=1)
    """Torch threads in each worker. On a CPU, the last bits of the results depend on this number."""
    wait_s: float = Field(900.0, gt=0)
    """The run stops with an error if it has had no worker for this many seconds."""

    @property
    def needs(self) -> dict[str, float]:
        """The amount of each resource that Ray reserves for one worker."""
        return {**super().needs, "GPU": self.gpus}


def pool_size(config: WorkersConfig, resources: Mapping[str, float], *, worker: str, section: str) -> int:
    """Return how many workers fit into a cluster.

    If ``config.workers`` is set, that number is returned, and workers may have to wait for nodes to join.

    Args:
        resources: The cluster's total resources.
        worker: What the error message calls a worker.
        section: The section of the configuration whose keys the error message suggests changing.

    Raises:
        UserError: If the number is not set, and not even one worker fits.
    """
    if config.workers:
        return config.workers
    size = min(fits(resources.get(kind, 0.0), amount) for kind, amount in config.needs.items() if amount)
    if not size:
        num_cpus = resources.get("CPU", 0.0)
        num_gpus = resources.get("GPU", 0.0)
        raise UserError(
            f"{worker} needs {config.cpus:g} CPU and {config.gpus:g} GPU; "
            f"the cluster has {num_cpus:g} CPU and {num_gpus:g} GPU; "
            f"lower {section}.cpus or {section}.gpus, add nodes, or set {section}.workers to wait for nodes to join"
        )
    return size


def fits(amount: float, each: float) -> int:
    """Return how many workers fit into the available ``amount`` of a resource if every worker needs the amount ``each``."""
    # The tolerance keeps a quotient such as 0.3 / 0.1, which is just below 3 in floating point, from losing a worker.
    return max(0, int(amount / each + 1e-9))


def refuse_unreserved_gpu(device: Device, gpus: float, *, device_key: str, gpus_key: str) -> None:
    """Raise :class:`UserError` if workers should compute on GPUs but reserve none. The keys name the settings in the
    message.
    """
    if device == "cuda" and not gpus:
        raise UserError(
            f"{device_key} is cuda, but {gpus_key} is 0: a worker sees only the GPUs that it reserves; set {gpus_key}"
        )


def idle_gpus_note(device: Device, gpus: float, resources: Mapping[str, float], gpus_key: str) -> str | None:
    """Return a note if a model will run on CPUs only because its workers reserve none of the cluster's GPUs, and
    otherwise None.

    Args:
        gpus: The number of GPUs that each worker reserves.
        resources: The cluster's total resources.
        gpus_key: The name of the setting for ``gpus``.
    """
    if device == "cpu" or gpus or not resources.get("GPU"):
        return None
    return f"the cluster has GPUs, but the workers use CPUs because {gpus_key} is 0; add --set {gpus_key}=1"
