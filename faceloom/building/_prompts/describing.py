"""Describes the clips of one part of a dataset, as the trainer gets them."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from faceloom.building._prompts.motion import find_motion, open_analysis
from faceloom.building._prompts.sentence import compose_measured_caption
from faceloom.building._prompts.view import ClipFormat
from faceloom.building._prompts.voice import identify_voice
from faceloom.curation._audio.said import Transcript
from faceloom.errors import UserError
from faceloom.exports._prompts.words import read_transcripts
from faceloom.managing.captions.measured import FIELDS
from faceloom.managing.captions.sources import Sample
from faceloom.shards._contents.clips import ClipTable
from faceloom.shards._side_tables.analysis import ClipTables

_AT_ONCE = 16
"""Samples that are read side by side, since remote storage answers slowly."""
_HEARD = {
    "own": "The person is talking.",
    "other": "The person does not talk.",
    None: "Do not say whether the person talks.",
}
"""What a captioner, which hears nothing, is told."""


class ClipDescription(NamedTuple):
    """The measured ``text``, what a captioner is ``told``, and the sample's ``meta``."""

    text: str
    told: str
    meta: dict[str, Any]


def describe_samples(
    root: Path, part: int, samples: Sequence[Sample], view: ClipFormat
) -> Iterator[ClipDescription | UserError]:
    """One result for each of these ``samples``: the error if it is damaged."""
    if not samples:
        return
    (ledger,) = ClipTable(root, [part]).iter_samples(["of_clip"])
    clips = {row["clip_id"]: row.get("of_clip") or row["clip_id"] for row in ledger.to_pylist()}
    analysis = open_analysis(root, part)
    try:
        words = read_transcripts(root, part, [sample.clip_id for sample in samples])
    except UserError:  # an export that quotes them says so
        words = {}
    with ThreadPoolExecutor(_AT_ONCE) as pool:
        for start in range(0, len(samples), _AT_ONCE):
            batch = samples[start : start + _AT_ONCE]
            for sample, fields in zip(batch, pool.map(_read, batch), strict=True):
                if isinstance(fields, UserError):
                    yield fields
                    continue
                key = sample.clip_id
                yield describe_fields(fields, view, words.get(key), partial(analysis, clips[key]))


def describe_fields(
    fields: Mapping[str, Any], view: ClipFormat, said: Transcript | None, fetch_analysis: Callable[[], ClipTables]
) -> ClipDescription:
    """Describe the sample with these decoded ``fields``."""
    meta = fields["meta.json"]
    seconds = view.get_duration_s(meta)
    crop = view.find_crop(meta)
    motion = find_motion(fields, seconds, fetch_analysis)
    voice = identify_voice(meta, seconds, said, motion.lips_hz)
    shot = None if crop is None else motion.classify_framing(meta["statistics"]["face_height_px"], crop)
    return ClipDescription(compose_measured_caption(motion, shot, voice), _HEARD[voice], meta)


def _read(sample: Sample) -> dict[str, Any] | UserError:
    try:
        return {name: sample.field(name) for name in FIELDS}
    except UserError as error:
        return error
