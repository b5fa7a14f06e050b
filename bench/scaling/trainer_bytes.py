"""What 16 training nodes fetch in an epoch, and what they use: ``python -m bench.trainer_bytes DATASET``.

The nodes run one after the other, each with one rank and an empty cache. Every byte that the mock S3 sends is counted:
records, tables and indexes too, and the batch that a loader has read ahead when the epoch ends.
"""

import argparse
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from itertools import islice
from pathlib import Path
from unittest.mock import patch
from wsgiref.types import StartResponse

import pyarrow.compute as pc
import pyarrow.parquet as pq
from werkzeug.utils import send_file

import faceloom
from faceloom.shards.cache import shared_cache
from faceloom.shards.loader import Loader
from faceloom.shards.plan import DatasetShape, Plan
from faceloom.shards.reading.join import FieldName
from faceloom.storage.column_ranges import _fetch_tail
from faceloom.training.batches.dataset_reader import open_datasets
from faceloom.training.config import DataConfig
from tests.s3 import BUCKET, Endpoint, Request, s3_endpoint

FIELDS = ("flow.npy", "face_tokens.npy", "meta.json")
"""What ``faceloom train`` reads of the base."""
_FOLDER = f"/{BUCKET}/served/"
URL = f"s3:/{_FOLDER[:-1]}"


@dataclass(frozen=True)
class Traffic:
    """The bytes and requests of all nodes, and the ``keys`` of the samples that they got."""

    fetched: int
    used: int
    requests: int
    keys: list[str]

    @property
    def ratio(self) -> float:
        """Fetched ÷ used."""
        return self.fetched / self.used


def measure(
    dataset: Path,
    s3: Endpoint,
    reader: str = "train",
    fields: Sequence[str] = FIELDS,
    nodes: int = 16,
    delay_s: float = 0,
) -> Traffic:
    """Read an epoch of the local ``dataset`` through ``s3``, whose environment must be set, with one of :data:`READERS`."""
    keys, before, steps = list[str](), len(s3.lines), faceloom.open(dataset).count() // nodes
    with serving(dataset, s3, delay_s) as sent:
        for node in range(nodes):
            _fetch_tail.cache_clear()  # nodes share no memory
            with tempfile.TemporaryDirectory() as cache:
                keys += READERS[reader](fields, node, nodes, steps, cache)
    used = 0
    for name in map(FieldName.parse, fields):
        wanted = (pc.field("field") == name.field) & pc.field("key").isin(keys)
        rows = pq.read_table(list(dataset.glob(f"shards/*.{name.layer}.parquet")), filters=wanted)
        used += pc.sum(rows["nbytes"]).as_py()
    return Traffic(sum(sent), used, len(s3.lines) - before, keys)


@contextmanager
def serving(dataset: Path, s3: Endpoint, delay_s: float = 0) -> Iterator[list[int]]:
    """Show ``dataset`` at :data:`URL`, and note the size of each answer. moto would load a whole tar for every range."""
    sent: list[int] = []

    def answer(request: Request, start: StartResponse) -> list[bytes] | None:
        time.sleep(delay_s)
        if not (path := dataset.absolute() / request.environ["PATH_INFO"].removeprefix(_FOLDER)).is_file():
            return None
        with send_file(path, request.environ) as response:
            body = b"".join(response(request.environ, start))
        sent.append(len(body))
        return [body]

    with s3.fault(f"^(GET|HEAD) {_FOLDER}", answer):
        yield sent


def _train(fields: Sequence[str], node: int, nodes: int, steps: int, cache: str) -> list[str]:
    (dataset,) = open_datasets([URL], fields, DataConfig(cache=cache))
    plan = Plan([DatasetShape(dataset.digest, dataset.shard_sizes)], seed=0, fixed_windows=False)
    return _take(Loader([dataset], plan, nodes, rank=node, world=nodes, prefetch_mib=0), steps)


def _load(fields: Sequence[str], node: int, nodes: int, steps: int, cache: str) -> list[str]:
    opened = faceloom.open(URL)
    return _take(opened.loader(fields, nodes, cache=shared_cache(cache), rank=node, world=nodes, prefetch_mib=0), steps)


def _stream(fields: Sequence[str], node: int, nodes: int, _steps: int, _cache: str) -> list[str]:
    return [sample["__key__"] for sample in faceloom.open(URL).webdataset(fields, shuffle=0, rank=node, world=nodes)]


def _take(loader: Loader, steps: int) -> list[str]:
    with loader:
        return [key for batch in islice(loader, steps) for key in batch["__key__"]]


READERS: dict[str, Callable[[Sequence[str], int, int, int, str], list[str]]] = {
    "train": _train,
    "loader": _load,
    "webdataset": _stream,
}
"""The ``ShardedDataset`` and ``Loader`` of ``faceloom train``, and the two readers of ``faceloom.open``."""


def main() -> None:
    """Print a line for each reader."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("dataset", help="a local build or dataset with a few hundred samples")
    parser.add_argument("--fields", nargs="+", default=FIELDS)
    parser.add_argument("--readers", nargs="+", default=list(READERS), choices=READERS)
    args = parser.parse_args()
    with s3_endpoint() as s3, patch.dict("os.environ", s3.environment):
        for reader in args.readers:
            found = measure(faceloom.open(args.dataset).path, s3, reader, args.fields, delay_s=0.02)
            print(
                f"{reader}: {len(found.keys):,} samples, {found.requests:,} requests, "
                f"{found.fetched / 1e6:,.1f} MB fetched ÷ {found.used / 1e6:,.1f} MB used = {found.ratio:.3f}"
            )


if __name__ == "__main__":
    main()
