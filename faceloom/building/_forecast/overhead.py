"""What a build takes besides the computing of its workers: listing, lengths, writing, transfers and its last steps."""

import math
from collections.abc import Mapping
from dataclasses import dataclass, replace

from faceloom.curation._planning.lengths import _NUM_READERS, uses_cluster
from faceloom.curation._planning.pieces import count_block_pieces
from faceloom.managing._stills.needs import MAX_STILLS
from faceloom.managing._stills.runner import _MAX_PEOPLE_PER_TASK, _MIN_TASKS
from faceloom.runtime._task_queue import MAX_CONCURRENT_TASKS
from faceloom.runtime.engine import _WRITERS_PER_NODE
from faceloom.shards._format.catalogue import VOLUME_BLOCKS
from faceloom.storage._whole_files import _CONNECTIONS

# Measured CPU seconds. `python -m bench.scale` prints most of them.
PLAN_S_PER_FILE = 0.00011
"""In the driver: listing and planning."""
REMOTE_LISTING_S_PER_FILE = 0.00028
LENGTH_S_PER_FILE = 0.003
REMOTE_LENGTH_S_PER_FILE = 0.012
DISPATCH_S_PER_CALL = 0.0027
"""In the engine of a node. Each piece and each sample is a call."""
DEALING_S_PER_BLOCK = 0.057
WRITER_S_PER_GB = 6.1
CLOSING_S_PER_SAMPLE = 0.000057
"""After curation, in one process at a time."""
PEOPLE_S_PER_SAMPLE = 0.00013
TASKS_S_PER_SAMPLE = 0.00027
"""After curation, in tasks: the search for people, and all else."""
COPIES_S_PER_PAIR = 5.5e-12
"""Hashes also meet by chance, which grows with the square of the samples."""
LISTS_S_PER_CLIP = 0.00002
"""In the driver, for an export."""
PLACING_S_PER_CLIP = 0.0007
REMOTE_PLACING_S_PER_CLIP = 0.015
DRIVER_S_PER_STILL = 0.003
STILLS_S_PER_LANE = 0.053
STILLS_S_PER_TRY = 0.6

# How many tasks a step keeps busy.
_PEOPLE_TASKS = 6
_CLOSING_TASKS = 128
_SERIAL_KEYS = 80_000
"""The pages of so many keys follow each other before tasks have divided a folder among them."""

# Counted requests.
LENGTH_REQUESTS_PER_FILE = 4
WRITER_REQUESTS_PER_BLOCK = 20
CLOSING_REQUESTS_PER_BLOCK = 13
PRECUT_REQUESTS_PER_CLIP = 2
PLACING_REQUESTS_PER_CLIP = 4
PLACING_REQUESTS_PER_BLOCK = 16

# Assumptions.
REQUEST_LATENCY_S = 0.02
STREAM_BYTES_PER_S = 100e6
NODE_BYTES_PER_S = 1e9
SOURCE_BYTES_PER_PIXEL = 0.1 / 8
_LISTINGS_OF_BLOCKS = 10
_LIST_BYTES_PER_CLIP = 145
_LANES_PER_STILL = 3
_TRIES_PER_STILL = 2
_REQUESTS_PER_LANE = 20

WRITERS_LABEL = "writers"
DRIVER_LABEL = "the driver"
DISPATCH_LABEL = "dispatching"
NETWORK_LABEL = "the network"
CLOSING_STEPS_LABEL = "closing steps"


@dataclass(frozen=True)
class RunSize:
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
    clips: float = 0.0
    is_precut: bool = False
    """Whether face workers cut the export's ``clips``, so that no source is fetched again."""
    stills: float = 0.0
    people: float = 1.0
    """Who get the ``stills``."""

    def with_stills(self, wanted: int | None, chosen: int = 0) -> "RunSize":
        """With so many for each of the ``chosen`` people. If none are chosen, each file is taken to show another."""
        if not wanted:
            return self
        people = min(chosen or self.files, self.samples, MAX_STILLS // wanted)
        return replace(self, stills=people * wanted, people=people)


@dataclass(frozen=True)
class BuildOverhead:
    """Seconds on the clock."""

    added_s: Mapping[str, float]
    """The parts that add to curation and export."""
    busy_s: Mapping[str, float]
    """The parts that run beside the workers. Curation takes at least as long as each."""


def estimate_num_blocks(hours: float, step_s: float = 60.0, *, tokens: bool = False) -> float:
    """The blocks of a new build whose pieces last ``step_s``, unless its clips are so short that their number binds."""
    return max(1.0, hours * 3600 / step_s / count_block_pieces(hours * 3600, hours * 3600, step_s, tokens=tokens))


def estimate_overhead(load: RunSize, nodes: int, cores: float) -> BuildOverhead:
    """The seconds of each part on so many ``nodes``, which have so many ``cores`` in all."""
    remote_in = load.fetched_bytes > 0
    tasks = min(cores, MAX_CONCURRENT_TASKS)
    readers = tasks if nodes > 1 and uses_cluster(load.unread, lambda: cores) else _NUM_READERS
    length_s = (REMOTE_LENGTH_S_PER_FILE if remote_in else LENGTH_S_PER_FILE) / min(readers, cores)
    length_s += remote_in * LENGTH_REQUESTS_PER_FILE * REQUEST_LATENCY_S / readers
    keys = min(load.files, _SERIAL_KEYS + load.files / tasks) if nodes > 1 else load.files
    # Workers wait for their transfers.
    moved = load.fetched_bytes * (2 if load.clips and not load.is_precut else 1) + load.remote_out * load.export_bytes
    waited_s = moved / STREAM_BYTES_PER_S + load.remote_out * load.clips * PRECUT_REQUESTS_PER_CLIP * REQUEST_LATENCY_S
    added_s = {
        "listing": load.files * PLAN_S_PER_FILE + remote_in * keys * REMOTE_LISTING_S_PER_FILE,
        "lengths": load.unread * length_s,
        "transfers": waited_s / max(1.0, min(cores, load.pieces)),
        CLOSING_STEPS_LABEL: _estimate_closing(load, cores),
        "stills": _estimate_stills(load, tasks),
        "the export's files": _estimate_placing(load, nodes, tasks) if load.clips else 0.0,
    }
    upload_s = load.dataset_bytes / STREAM_BYTES_PER_S + load.blocks * WRITER_REQUESTS_PER_BLOCK * REQUEST_LATENCY_S
    writing_s = load.dataset_bytes / 1e9 * WRITER_S_PER_GB + load.prompts_s + load.remote_out * upload_s
    # A sample may change its node twice: to its flow worker, and back.
    sent = moved + load.dataset_bytes * (load.remote_out + 2 * (nodes - 1) / nodes)
    busy_s = {
        WRITERS_LABEL: writing_s / min(_WRITERS_PER_NODE * nodes, load.blocks),
        DISPATCH_LABEL: (load.pieces + load.samples) * DISPATCH_S_PER_CALL / min(nodes, load.blocks),
        DRIVER_LABEL: (nodes > 1) * load.blocks * DEALING_S_PER_BLOCK,
        NETWORK_LABEL: sent / NODE_BYTES_PER_S / nodes,
    }
    return BuildOverhead(added_s, busy_s)


def _estimate_closing(load: RunSize, cores: float) -> float:
    shared_s = load.samples * (TASKS_S_PER_SAMPLE + load.samples * COPIES_S_PER_PAIR)
    shared_s += load.remote_out * load.blocks * CLOSING_REQUESTS_PER_BLOCK * REQUEST_LATENCY_S / _CONNECTIONS
    sample_s = CLOSING_S_PER_SAMPLE + PEOPLE_S_PER_SAMPLE / min(cores, _PEOPLE_TASKS)
    return load.samples * sample_s + shared_s / min(cores, _CLOSING_TASKS, math.ceil(load.blocks / VOLUME_BLOCKS))


def _estimate_stills(load: RunSize, tasks: float) -> float:
    lane_s = STILLS_S_PER_LANE + load.remote_out * _REQUESTS_PER_LANE * REQUEST_LATENCY_S
    try_s = STILLS_S_PER_TRY + load.fetched_bytes / max(1.0, load.files) / STREAM_BYTES_PER_S
    at_once = max(1.0, min(tasks, load.people, max(_MIN_TASKS, load.people / _MAX_PEOPLE_PER_TASK)))
    return load.stills * (DRIVER_S_PER_STILL + (_LANES_PER_STILL * lane_s + _TRIES_PER_STILL * try_s) / at_once)


def _estimate_placing(load: RunSize, nodes: int, tasks: float) -> float:
    """All of an export but decoding, encoding and the transfers of its videos."""
    alone_s = load.clips * LISTS_S_PER_CLIP
    shared_s = load.clips * PLACING_S_PER_CLIP
    if load.remote_out:
        alone_s += load.clips * _LIST_BYTES_PER_CLIP / STREAM_BYTES_PER_S
        alone_s += load.blocks * _LISTINGS_OF_BLOCKS * REMOTE_LISTING_S_PER_FILE
        requests = load.clips * PLACING_REQUESTS_PER_CLIP / _CONNECTIONS + load.blocks * PLACING_REQUESTS_PER_BLOCK
        shared_s = load.clips * REMOTE_PLACING_S_PER_CLIP + requests * REQUEST_LATENCY_S
    if not load.is_precut:
        alone_s += load.clips * DISPATCH_S_PER_CALL / nodes
    return alone_s + shared_s / min(tasks, load.blocks)
