"""Stand-ins for the face and flow workers of ``bench.scale``. They repeat one real analysis under new names.

Every video gives the two tracks and three samples of the demo's two men. A person has five tracks, and one video in 14 is a
copy. A sample has one frame of landmarks and no pictures, so that a million fit on a disk. Exported clips and stills are a
few bytes, and no pixels of a still are judged. For stills, each video stores its whole analysis.
"""

import hashlib
import json
from dataclasses import dataclass, replace
from functools import cache
from pathlib import Path
from typing import Any
from unittest.mock import patch

import numpy as np
import pyarrow as pa

from bench.filtering.copies import _LOOKS, _make_up
from faceloom.curation.config import CurationConfig
from faceloom.curation.execution.block_writer import WrittenBlock, write_block
from faceloom.curation.execution.workers import FaceWork, FlowWork
from faceloom.curation.extraction.drafts import Draft
from faceloom.curation.ledger import Decision
from faceloom.curation.manifest.clips import Clip
from faceloom.exports.clips.early_clips import EarlyClip
from faceloom.exports.clips.early_extractor import EarlyExtractor
from faceloom.shards.schema import FIELDS, decode_field, encode_field
from faceloom.shards.side_tables.signatures import MOTIONS, Signature
from faceloom.stills.runner import _run_task, _StillsSearch
from tests import fetched

SAMPLES, SECONDS = 3, 36
"""Of each video."""
_ARRAYS = ("landmarks.u16.npy", "blendshapes.npy", "pose.npy")
_FILES = {"video.mp4": b"....ftyp", "face.jpg": b"\xff\xd8\xff", "reference.jpg": b"\xff\xd8\xff"}
_GROUP, _COPY_EVERY, _TRACKS_PER_PERSON = 1400, 14, 5
_SPREAD = np.exp(-np.arange(128) / 40)

for _name in _ARRAYS:
    object.__setattr__(FIELDS[_name], "shape", (None, *FIELDS[_name].shape[1:]))


class _ShortSample(dict[str, bytes]):
    """A writer that receives one imports this module, and so accepts arrays of one frame."""


@dataclass
class Template:
    """What the real workers make of one video."""

    decisions: list[Decision]
    samples: list[dict[str, bytes]]
    analysis: dict[str, pa.Table]


def analyse(config: CurationConfig, *, whole: bool = False) -> Template:
    """Run the real workers once. Stills need the ``whole`` analysis."""
    face, flow = FaceWork(config), FlowWork(config)
    decided = face.decide(Clip("talks", "two_men.mp4", str(fetched.model("demo/two_men.mp4"))))
    decisions, samples = zip(*(flow.finish(*each) for each in decided), strict=True)
    assert len(samples) == SAMPLES, len(samples)
    tables = face._analysis if whole else {name: face._analysis[name] for name in ("embeddings", "parts")}
    return Template(list(decisions), list(map(_shorten, samples)), tables)


def _shorten(sample: dict[str, bytes]) -> dict[str, bytes]:
    meta = json.loads(sample["meta.json"])
    statistics = {name: value for name, value in meta["statistics"].items() if name.startswith(("spe", "face_h"))}
    meta |= {"n_valid": 1, "pts_s": meta["pts_s"][:1], "found": [True], "statistics": statistics}
    arrays = {name: encode_field(name, decode_field(name, sample[name])[:1]) for name in _ARRAYS}
    return _FILES | arrays | {"meta.json": encode_field("meta.json", meta)}


class StandIn:
    """A worker of either pool. A subclass sets ``template``, and a video's name is its number."""

    template: Template

    def __init__(self, *arguments: object) -> None:
        self._group = -1
        self.early_extractor = next((each for each in arguments if isinstance(each, EarlyExtractor)), None)

    def allowance_s(self, _clip: Clip) -> float:
        """No clip takes longer."""
        return 0.0

    def close(self) -> None:
        """Nothing was opened."""

    def finish(self, decision: Decision, draft: Any) -> tuple[Decision, Any]:
        """The draft is the sample."""
        return decision, draft

    def decide_as_stream(self, clip: Clip) -> Any:
        """Yield made-up decisions for a clip."""
        number, old = int(Path(clip.source_key).stem), self.template.decisions
        signatures, embeddings = self._make_up(number)
        clips = [replace(clip, t0_s=each.clip.t0_s, t1_s=each.clip.t1_s, box=each.clip.box) for each in old]
        ids = {each.clip.clip_id: new.clip_id for each, new in zip(old, clips, strict=True)}
        # The keys of a whole analysis depend on its source, and the ids of stills on the checksum.
        is_whole = "census" in self.template.analysis
        checksum = f"{number}:0" if is_whole else old[0].file_checksum
        for sample, (before, now) in zip(self.template.samples, ids.items(), strict=True):
            meta = sample["meta.json"].replace(before.encode(), now.encode())
            if self.early_extractor is not None:
                early_clip = EarlyClip(_FILES["video.mp4"], 2 * now, self.early_extractor.lengths[-1])
                self.early_extractor.store(Draft({}, json.loads(meta), early_clip=early_clip.to_bytes()), checksum)
            yield _ShortSample(sample | {"meta.json": meta})
        own = {
            "embeddings": {"embedding": embeddings, "face_height_px": [200.0] * 2},
            "parts": {} if is_whole else {"source": [f"{number}:0"]},
        }
        yield {
            name: _change(table, clip_id=[clip.clip_id] * len(table), **own.get(name, {}))
            for name, table in self.template.analysis.items()
        }
        yield [
            replace(
                each,
                clip=new,
                file_checksum=checksum,
                of_clip=ids.get(each.of_clip),
                track=ids[each.track],
                signature=each.signature and signatures[each.lane],
                stretches=each.stretches and [replace(one, sample=ids.get(one.sample)) for one in each.stretches],
            )
            for each, new in zip(old, clips, strict=True)
        ]

    def _make_up(self, number: int) -> tuple[list[Signature], list[np.ndarray]]:
        """For the two tracks of a video."""
        group, at = divmod(number, _GROUP)
        if group != self._group:
            self._group, random, tracks = group, np.random.default_rng(group), 2 * _GROUP
            self._faces, self._motion = (
                np.zeros((tracks, _LOOKS), np.uint64),
                np.zeros((tracks, _LOOKS, MOTIONS), np.int8),
            )
            _make_up(random, self._faces, self._motion)
            people = random.normal(0, 0.51 * _SPREAD / np.linalg.norm(_SPREAD), (tracks // _TRACKS_PER_PERSON, 128))
            self._embeddings = people[random.integers(len(people), size=tracks)] + random.normal(
                0, 0.018, (tracks, 128)
            )
        at -= (_COPY_EVERY - 1) * (at % _COPY_EVERY == _COPY_EVERY - 1)
        own = slice(2 * at, 2 * at + 2)
        return list(map(Signature, self._faces[own], self._motion[own], strict=False)), list(
            self._embeddings[own].astype(np.float32)
        )


def decide_block(
    worker: type[StandIn], early_extractor: EarlyExtractor | None, job: tuple[list[Clip], tuple[Any, ...]]
) -> WrittenBlock:
    """Decide the clips of a block in one task, and give them to the real writer with its other arguments."""
    (clips, (root, block, _, _, *settings, describe)), work, decisions, samples = job, _start(worker), [], []
    work.early_extractor = early_extractor
    for clip in clips:
        *drafts, analysis, (first, *further) = work.decide_as_stream(clip)
        decisions += [replace(first, analysis=analysis), *further]
        samples += drafts
    captions: dict[int, Any] = {}

    def describe_once(decision: Decision, *sample: Any) -> Any:
        if decision.window not in captions:
            captions[decision.window] = describe(decision, *sample)
        return captions[decision.window]

    with patch("ray.get", lambda value: value):
        return write_block.target(root, block, decisions, samples, *settings, describe_once)


def search_without_pixels(*arguments: Any) -> Any:
    """The real search for stills, in which each frame that is worth decoding is kept."""

    def cut(_search: _StillsSearch, _frame: object, row: dict[str, Any], *_: object) -> bytes:
        look = hashlib.shake_128(row["still_id"].encode()).digest(192)
        row |= {"look": look, "crop": [0, 0, 512, 512], "width": 512, "height": 512}
        return _FILES["face.jpg"]

    with patch.object(_StillsSearch, "_extract", cut), patch(f"{_StillsSearch.__module__}._load_checker", str):
        return _run_task(*arguments)


@cache
def _start(worker: type[StandIn]) -> StandIn:
    return worker()


def _change(table: pa.Table, **columns: Any) -> pa.Table:
    return pa.table([columns.get(name, table[name]) for name in table.column_names], table.schema)
