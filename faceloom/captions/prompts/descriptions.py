"""Describe samples from their measurements, for the crop and time span that the trainer will get."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from faceloom.captions.measured import FIELDS
from faceloom.captions.prompts.motion import find_motion, open_analysis
from faceloom.captions.prompts.sentence import compose_measured_caption
from faceloom.captions.prompts.view import ClipFormat
from faceloom.captions.prompts.voice import identify_voice
from faceloom.captions.samples import Sample
from faceloom.curation.audio.stored_transcripts import read_transcripts
from faceloom.curation.audio.transcript import Transcript
from faceloom.errors import UserError
from faceloom.shards.contents.ledger_table import LedgerTable
from faceloom.shards.side_tables.analysis import VideoTables
from faceloom.storage.threads import map_ahead

_NUM_READER_THREADS = 16
"""The number of samples that are read concurrently, because remote storage has a high latency."""
_SPEECH_HINTS = {
    "own": "The person is talking.",
    "other": "The person does not talk.",
    None: "Do not say whether the person talks.",
}
"""The hint for the captioning model, which gets no audio, by whose voice is heard."""


class SampleDescription(NamedTuple):
    """What the measurements say about a clip.

    Attributes:
        text: The caption that is composed from the measurements.
        speech_hint: A sentence for the captioning model on whether the person talks.
        meta: The sample's ``meta.json``.
    """

    text: str
    speech_hint: str
    meta: dict[str, Any]


def describe_samples(
    root: Path, block: int, samples: Sequence[Sample], view: ClipFormat
) -> Iterator[SampleDescription | UserError]:
    """Yield a description for each sample of one block, in order. For a damaged sample, yield the error instead.

    Args:
        view: The crop and length of the clips that the trainer gets.
    """
    if not samples:
        return

    # The analysis is stored by manifest entry. An entry may give several samples, and the further ones name it in
    # `of_clip`.
    (sample_rows,) = LedgerTable(root, [block]).iter_samples(["of_clip"])
    entry_ids = {row["clip_id"]: row.get("of_clip") or row["clip_id"] for row in sample_rows.to_pylist()}
    read_analysis = open_analysis(root, block)
    try:
        transcripts = read_transcripts(root, block, [sample.clip_id for sample in samples])
    except UserError:  # Carry on without the transcripts. An export that quotes them reports the damage.
        transcripts = {}
    for sample, fields in zip(samples, map_ahead(_read_fields, samples, _NUM_READER_THREADS), strict=True):
        if isinstance(fields, UserError):
            yield fields
            continue
        clip_id = sample.clip_id
        yield describe_fields(fields, view, transcripts.get(clip_id), partial(read_analysis, entry_ids[clip_id]))


def describe_fields(
    fields: Mapping[str, Any],
    view: ClipFormat,
    transcript: Transcript | None,
    fetch_analysis: Callable[[], VideoTables],
) -> SampleDescription:
    """Describe one sample from its decoded fields.

    Args:
        view: The crop and length of the clips that the trainer gets.
        transcript: The sample's transcript, if it has one.
        fetch_analysis: Returns the stored analysis of the sample's video. It is called only if needed.
    """
    meta = fields["meta.json"]

    # The crop is None if the export has still to choose it. The framing, such as "close-up", is then unknown. `lips_hz`
    # is how often per second the lips open.
    duration_s = view.get_duration_s(meta)
    crop = view.find_crop(meta)
    motion = find_motion(fields, duration_s, fetch_analysis)
    voice = identify_voice(meta, duration_s, transcript, motion.lips_hz)
    framing = None if crop is None else motion.classify_framing(meta["statistics"]["face_height_px"], crop)
    return SampleDescription(compose_measured_caption(motion, framing, voice), _SPEECH_HINTS[voice], meta)


def _read_fields(sample: Sample) -> dict[str, Any] | UserError:
    """Return the decoded fields that a description needs, or the error if the sample is damaged."""
    try:
        return {name: sample.field(name) for name in FIELDS}
    except UserError as error:
        return error
