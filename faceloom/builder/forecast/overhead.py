"""Estimate what a build costs besides its workers' computation: listing, reading durations, writing and transfers.

The estimate also covers the steps that follow curation. A *writer* is the task that stores a block, and an *engine*
hands out the work on one node. *Placing* is the work on an export's files other than making and transferring its
videos.
"""

import math
from collections.abc import Mapping
from dataclasses import dataclass, replace

from faceloom import add_ons
from faceloom.curation.planning.blocks import count_block_segments
from faceloom.curation.planning.lengths import NUM_READERS, uses_cluster
from faceloom.runtime.engine import WRITERS_PER_NODE
from faceloom.runtime.task_queue import MAX_CONCURRENT_TASKS
from faceloom.shards.catalogue.tables import VOLUME_BLOCKS
from faceloom.storage.whole_files import CONNECTIONS

# These costs are measured CPU seconds. `python -m bench.scale` prints most of them.
PLAN_S_PER_FILE = 0.00011
"""The driver's time to list and plan one file."""
REMOTE_LISTING_S_PER_FILE = 0.00028
"""The time to list one object in a remote store."""
LENGTH_S_PER_FILE = 0.003
"""The time to read the duration of a local file."""
REMOTE_LENGTH_S_PER_FILE = 0.012
"""The time to read the duration of a remote file, without waiting for its requests."""
DISPATCH_S_PER_CALL = 0.0027
"""The time of a node's engine per call to a worker. Each segment and each sample takes one call."""
SCHEDULING_S_PER_BLOCK = 0.057
"""The driver's time to assign a block to a node, on a cluster of several nodes."""
WRITER_S_PER_GB = 6.1
"""The time of a writer per GB of the dataset."""
CLOSING_S_PER_SAMPLE = 0.000057
"""The part of the closing steps that runs in one process at a time."""
PEOPLE_S_PER_SAMPLE = 0.00013
"""The time in tasks to cluster the faces by identity."""
TASKS_S_PER_SAMPLE = 0.00027
"""The time in tasks for the other closing steps."""
COPIES_S_PER_PAIR = 5.5e-12
"""The near-duplicate search's time per pair of samples. Hashes also match by chance, so this cost is quadratic."""
LISTS_S_PER_CLIP = 0.00002
"""The driver's time per clip of an export."""
PLACING_S_PER_CLIP = 0.0007
"""The time in tasks per clip of a local export."""
REMOTE_PLACING_S_PER_CLIP = 0.015
"""The time in tasks per clip of a remote export, without waiting for its requests."""

# The largest number of tasks that each step keeps busy.
_MAX_PEOPLE_TASKS = 6
_MAX_CLOSING_TASKS = 128
_SERIAL_KEYS = 80_000
"""The number of keys of a remote folder that are listed page by page, before tasks have divided it among them."""

# These numbers of requests to an object store were counted.
LENGTH_REQUESTS_PER_FILE = 4
WRITER_REQUESTS_PER_BLOCK = 20
CLOSING_REQUESTS_PER_BLOCK = 13
REQUESTS_PER_EARLY_CLIP = 2
PLACING_REQUESTS_PER_CLIP = 4
PLACING_REQUESTS_PER_BLOCK = 16

# These values are assumed.
REQUEST_LATENCY_S = 0.02
STREAM_BYTES_PER_S = 100e6
"""The speed of a single transfer."""
NODE_BYTES_PER_S = 1e9
"""The network bandwidth of a node."""
SOURCE_BYTES_PER_PIXEL = 0.1 / 8
"""The size of compressed footage: 0.1 bits per pixel of each frame."""
_LISTED_FILES_PER_BLOCK = 10
"""The number of remote objects that an export lists per block."""
_LIST_BYTES_PER_CLIP = 145
"""The bytes that each clip adds to the export's lists of clips, which are uploaded serially."""

WRITERS_LABEL = "writers"
DRIVER_LABEL = "the driver"
DISPATCH_LABEL = "dispatching"
NETWORK_LABEL = "the network"
CLOSING_STEPS_LABEL = "final steps"


@dataclass(frozen=True)
class RunSize:
    """The counts and byte sizes on which the overhead of a run depends.

    Attributes:
        files: The number of listed files.
        unread: The number of files whose duration is not stored and has to be read.
        remote_out: Whether the output is written to remote storage.
        clips: The number of exported clips.
        stills: The total number of stills.
    """

    files: float
    unread: float
    segments: float
    samples: float
    blocks: float
    dataset_bytes: float
    export_bytes: float = 0.0
    fetched_bytes: float = 0.0
    """The size of the footage if it is remote, otherwise 0."""
    remote_out: bool = False
    prompts_s: float = 0.0
    """The CPU seconds that the writers spend on prompts."""
    clips: float = 0.0
    is_extracted_early: bool = False
    """Whether the exported clips are extracted during curation, so that no source is fetched a second time."""
    stills: float = 0.0
    people: float = 1.0
    """The number of people who get stills."""

    def with_stills(self, stills_per_person: int | None, chosen: int = 0) -> "RunSize":
        """Return this size with stills added. The number of people is limited by the samples and by a build's maximum.

        Args:
            stills_per_person: None or 0 adds nothing.
            chosen: The number of people that the user chose. If it is 0, each file is assumed to show a different person.
        """
        if not stills_per_person:
            return self
        num_people = min(chosen or self.files, self.samples, add_ons.count_max_people(stills_per_person))
        return replace(self, stills=num_people * stills_per_person, people=num_people)


@dataclass(frozen=True)
class BuildOverhead:
    """The overhead of a build in wall-clock seconds."""

    added_s: Mapping[str, float]
    """The time of each part that comes on top of curation and export, by its label."""
    busy_s: Mapping[str, float]
    """The time of each part that runs concurrently with the workers. Curation takes at least as long as each of them."""


def estimate_num_blocks(hours: float, step_s: float = 60.0, *, tokens: bool = False) -> float:
    """Estimate the number of blocks of a new build from the duration of its footage.

    Very short videos give more blocks than this, because the number of entries per block is limited too.

    Args:
        step_s: The duration of a segment.
        tokens: Whether the samples have face tokens, which makes them larger.
    """
    return max(1.0, hours * 3600 / step_s / count_block_segments(hours * 3600, hours * 3600, step_s, tokens=tokens))


def estimate_overhead(load: RunSize, nodes: int, cores: float) -> BuildOverhead:
    """Estimate the wall-clock time of each kind of overhead.

    Args:
        nodes: The number of nodes.
        cores: The number of cores of all nodes together.
    """
    is_footage_remote = load.fetched_bytes > 0
    num_tasks = min(cores, MAX_CONCURRENT_TASKS)

    # Durations are read by the driver's own subprocesses, or by tasks if there are several nodes and enough unread
    # files. Computing is limited by the cores, whereas all readers can wait for requests at once.
    num_readers = num_tasks if nodes > 1 and uses_cluster(load.unread, lambda: cores) else NUM_READERS
    length_s_per_file = (REMOTE_LENGTH_S_PER_FILE if is_footage_remote else LENGTH_S_PER_FILE) / min(num_readers, cores)
    length_s_per_file += is_footage_remote * LENGTH_REQUESTS_PER_FILE * REQUEST_LATENCY_S / num_readers

    # On several nodes, tasks share the listing of a remote folder after its first keys.
    num_serial_keys = min(load.files, _SERIAL_KEYS + load.files / num_tasks) if nodes > 1 else load.files

    # Workers are idle during their transfers. An export that is not extracted early fetches the footage a second time.
    transferred_bytes = (
        load.fetched_bytes * (2 if load.clips and not load.is_extracted_early else 1)
        + load.remote_out * load.export_bytes
    )
    transfer_wait_s = (
        transferred_bytes / STREAM_BYTES_PER_S
        + load.remote_out * load.clips * REQUESTS_PER_EARLY_CLIP * REQUEST_LATENCY_S
    )
    added_s = {
        "listing": load.files * PLAN_S_PER_FILE + is_footage_remote * num_serial_keys * REMOTE_LISTING_S_PER_FILE,
        "lengths": load.unread * length_s_per_file,
        "transfers": transfer_wait_s / max(1.0, min(cores, load.segments)),
        CLOSING_STEPS_LABEL: _estimate_closing_s(load, cores),
        "stills": _estimate_stills_s(load, num_tasks),
        "moving the export's files": _estimate_placing_s(load, nodes, num_tasks) if load.clips else 0.0,
    }

    # The remaining parts run concurrently with the workers.
    upload_s = load.dataset_bytes / STREAM_BYTES_PER_S + load.blocks * WRITER_REQUESTS_PER_BLOCK * REQUEST_LATENCY_S
    writing_s = load.dataset_bytes / 1e9 * WRITER_S_PER_GB + load.prompts_s + load.remote_out * upload_s
    # A sample may cross the network twice: to the worker that computes its flow, and back.
    network_bytes = transferred_bytes + load.dataset_bytes * (load.remote_out + 2 * (nodes - 1) / nodes)
    busy_s = {
        WRITERS_LABEL: writing_s / min(WRITERS_PER_NODE * nodes, load.blocks),
        DISPATCH_LABEL: (load.segments + load.samples) * DISPATCH_S_PER_CALL / min(nodes, load.blocks),
        DRIVER_LABEL: (nodes > 1) * load.blocks * SCHEDULING_S_PER_BLOCK,
        NETWORK_LABEL: network_bytes / NODE_BYTES_PER_S / nodes,
    }
    return BuildOverhead(added_s, busy_s)


def _estimate_closing_s(run_size: RunSize, cores: float) -> float:
    """Estimate the wall-clock seconds of the closing steps."""
    # The parallel work includes waiting for requests, of which each task makes ``CONNECTIONS`` at a time.
    parallel_s = run_size.samples * (TASKS_S_PER_SAMPLE + run_size.samples * COPIES_S_PER_PAIR)
    parallel_s += run_size.remote_out * run_size.blocks * CLOSING_REQUESTS_PER_BLOCK * REQUEST_LATENCY_S / CONNECTIONS
    sample_s = CLOSING_S_PER_SAMPLE + PEOPLE_S_PER_SAMPLE / min(cores, _MAX_PEOPLE_TASKS)

    # The parallel work is divided into at most one task per ``VOLUME_BLOCKS`` consecutive blocks.
    return run_size.samples * sample_s + parallel_s / min(
        cores, _MAX_CLOSING_TASKS, math.ceil(run_size.blocks / VOLUME_BLOCKS)
    )


def _estimate_stills_s(run_size: RunSize, num_tasks: float) -> float:
    """Estimate the wall-clock seconds for finding the stills, if there are any."""
    if not run_size.stills:
        return 0.0
    mean_fetch_s = run_size.fetched_bytes / max(1.0, run_size.files) / STREAM_BYTES_PER_S
    request_s = run_size.remote_out * REQUEST_LATENCY_S
    return run_size.stills * add_ons.estimate_s_per_still(run_size.people, num_tasks, request_s, mean_fetch_s)


def _estimate_placing_s(run_size: RunSize, num_nodes: int, num_tasks: float) -> float:
    """Estimate the wall-clock seconds of an export, excluding the decoding, encoding and transfer of its videos."""
    serial_s = run_size.clips * LISTS_S_PER_CLIP
    parallel_s = run_size.clips * PLACING_S_PER_CLIP
    if run_size.remote_out:
        serial_s += run_size.clips * _LIST_BYTES_PER_CLIP / STREAM_BYTES_PER_S
        serial_s += run_size.blocks * _LISTED_FILES_PER_BLOCK * REMOTE_LISTING_S_PER_FILE
        num_requests = (
            run_size.clips * PLACING_REQUESTS_PER_CLIP / CONNECTIONS + run_size.blocks * PLACING_REQUESTS_PER_BLOCK
        )
        parallel_s = run_size.clips * REMOTE_PLACING_S_PER_CLIP + num_requests * REQUEST_LATENCY_S

    # A clip that was not extracted during curation needs a call to a worker of its own.
    if not run_size.is_extracted_early:
        serial_s += run_size.clips * DISPATCH_S_PER_CALL / num_nodes
    return serial_s + parallel_s / min(num_tasks, run_size.blocks)
