"""Write a dataset that has only a record and a ledger of the given clips."""

from collections.abc import Sequence
from pathlib import Path

from faceloom.curation.ledger import Decision, write_fragment
from faceloom.curation.manifest.clips import Clip
from faceloom.shards.dataset import DatasetRecord
from tests.curation.datasets import record_of
from tests.lean import lean


def record_with(clips: int) -> DatasetRecord:
    config = lean().model_dump(mode="json", exclude={"run"}) | {"run": {"block_clips": 256}}
    return record_of(clips, config=config)


def write(root: Path, decisions: Sequence[Decision]) -> Path:
    write_fragment(root, 0, decisions, "run")
    record_with(sum(decision.of_clip is None for decision in decisions)).save(root)
    return root


def clip(number: int) -> Clip:
    return Clip("set", f"{number}.mp4", f"/{number}.mp4")
