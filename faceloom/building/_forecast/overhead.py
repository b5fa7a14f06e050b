"""What a build takes besides the computing of its workers: listing, lengths, writing, transfers, requests and its end."""

from collections.abc import Mapping
from dataclasses import dataclass

from faceloom.curation._lengths import _READERS, uses_cluster
from faceloom.curation._pieces import count_block_pieces
from faceloom.runtime._task_queue import MOST_AT_ONCE
from faceloom.runtime.engine import _WRITERS_PER_NODE
from faceloom.shards._format.storage import _CONNECTIONS

# Measured CPU seconds. `python -m bench.scale` prints most of them.
PLAN_S_PER_FILE = 0.00032
"""In the driver: listing and planning."""
REMOTE_LISTING_S_PER_FILE = 0.00044
LENGTH_S_PER_FILE = 0.003
DISPATCH_S_PER_CALL = 0.0027
"""In the driver, during curation. Each piece and each sample is a call."""
WRITER_S_PER_GB = 6.1
CLOSING_S_PER_SAMPLE = 0.00023
"""In the driver, after curation."""
TASKS_S_PER_SAMPLE = 0.0022
"""On the cluster, after curation: the catalogue, and the searches for people and copies."""
_CLOSING_TASKS = 8
"""The search for people has no more at once."""

# Counted requests.
LENGTH_REQUESTS_PER_FILE = 4
WRITER_REQUESTS_PER_BLOCK = 20
CLOSING_REQUESTS_PER_BLOCK = 13
"""Each task makes several at once. They are counted as if there were only one task."""

# Assumptions.
REQUEST_S = 0.02
STREAM_BYTES_PER_S = 100e6
NODE_BYTES_PER_S = 1e9
SOURCE_BYTES_PER_PIXEL = 0.1 / 8

WRITERS, DRIVER, NETWORK, CLOSING = "writers", "the driver", "the network", "closing steps"


@dataclass(frozen=True)
class Load:
    """The size of a run. Of its listed ``files``, the ``unread`` ones have no stored length."""

    files: float
    unread: float
    pieces: float
    samples: float
    blocks: float
    dataset_bytes: float
    export_bytes: float = 0.0
    fetched_bytes: float = 0.0
    """The size of the footage, if that is remote."""
    remote_out: bool = False
    prompts_s: float = 0.0
    """CPU seconds in the writers."""


@dataclass(frozen=True)
class Overhead:
    """Seconds on the clock."""

    added_s: Mapping[str, float]
    """The parts that add to curation and export."""
    busy_s: Mapping[str, float]
    """The parts that run beside the workers. Curation takes at least as long as each."""


def count_blocks(hours: float, step_s: float = 60.0, *, tokens: bool = False) -> float:
    """The blocks of a new build whose pieces last ``step_s``, unless its clips are so short that their number binds."""
    return max(1.0, hours * 3600 / step_s / count_block_pieces(hours * 3600, hours * 3600, step_s, tokens=tokens))


def estimate_overhead(load: Load, nodes: int, cores: float) -> Overhead:
    """The seconds of each part on so many ``nodes``, which have so many ``cores`` in all."""
    remote_in, tasks = load.fetched_bytes > 0, min(cores, MOST_AT_ONCE)
    readers = tasks if nodes > 1 and uses_cluster(load.unread, lambda: cores) else _READERS
    length_s = LENGTH_S_PER_FILE / min(readers, cores) + remote_in * LENGTH_REQUESTS_PER_FILE * REQUEST_S / readers
    # Workers wait for their transfers. The export fetches all sources again, or its clips are stored and read once more.
    exported = load.remote_out * load.export_bytes
    moved = load.fetched_bytes + exported + (max(load.fetched_bytes, 2 * exported) if load.export_bytes else 0)
    closing_s = load.samples * (CLOSING_S_PER_SAMPLE + TASKS_S_PER_SAMPLE / min(cores, _CLOSING_TASKS))
    added_s = {
        "listing": load.files * (PLAN_S_PER_FILE + remote_in * REMOTE_LISTING_S_PER_FILE),
        "lengths": load.unread * length_s,
        "transfers": moved / STREAM_BYTES_PER_S / max(1.0, min(cores, load.pieces)),
        CLOSING: closing_s,
        "requests": load.remote_out * load.blocks * CLOSING_REQUESTS_PER_BLOCK * REQUEST_S / _CONNECTIONS,
    }
    upload_s = load.dataset_bytes / STREAM_BYTES_PER_S + load.blocks * WRITER_REQUESTS_PER_BLOCK * REQUEST_S
    writing_s = load.dataset_bytes / 1e9 * WRITER_S_PER_GB + load.prompts_s + load.remote_out * upload_s
    # A sample may change its node twice: to its flow worker, and to its writer.
    sent = load.fetched_bytes + load.dataset_bytes * (load.remote_out + 2 * (nodes - 1) / nodes)
    busy_s = {
        WRITERS: writing_s / min(_WRITERS_PER_NODE * nodes, load.blocks),
        DRIVER: (load.pieces + load.samples) * DISPATCH_S_PER_CALL,
        NETWORK: sent / NODE_BYTES_PER_S / nodes,
    }
    return Overhead(added_s, busy_s)
