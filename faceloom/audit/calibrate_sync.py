"""Fits the comparison of lips and sound to the samples of a dataset, without labels."""

import tempfile
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

import av
import numpy as np

from faceloom.curation._audio.lip_sync import MARK, LipSync, lip_features, lip_shape, sound_features
from faceloom.curation._audio.speech import SPEECH_FILE, SpeechFinder
from faceloom.curation._audio.sync_fit import Talk, fit, found_share, speech_in_steps
from faceloom.curation.config import _read_weight_versions
from faceloom.curation.footage.sample_video import read_sound
from faceloom.curation.measure.sound import SOUND_RATE
from faceloom.curation.samples import kept_clips
from faceloom.errors import UserError
from faceloom.host._commands import quote_path
from faceloom.landmarks.geometry import CanonicalFace, metric_landmarks, read_geometry
from faceloom.landmarks.landmarker import landmarker_file
from faceloom.landmarks.record import dequantise
from faceloom.shards._format.finding import find_dataset
from faceloom.shards.dataset import DatasetRecord, index_path, tar_path
from faceloom.shards.index import DamageError, read_field, read_index
from faceloom.shards.schema import decode_field
from faceloom.storage._whole_files import write_atomic
from faceloom.storage.location import AnyPath, location
from faceloom.storage.overwriting import begins_with, refuse_foreign
from faceloom.weights.node_models import bring_to_node

ENOUGH_S = 260.0
"""Seconds of speech from which on a fit is good; measured with ``bench.sync``."""
WANTED_BY = "faceloom calibrate --sync"
_LEAST_S = 60.0
_MOST_TALKS = 1000
_LEAST_SPEECH = 0.5
_FOLDS = 5


@dataclass(frozen=True)
class SyncCalibration:
    """The fit to ``talks`` samples with ``speech_s`` seconds of speech.

    ``found`` is the share of known delays that a fit finds to within 80 ms in samples that it was not made from, and
    ``found_before`` that of Faceloom's own.
    """

    fit: LipSync
    talks: int
    speech_s: float
    found: float
    found_before: float


def calibrate_sync(
    dataset: AnyPath, out: AnyPath, report: Callable[[str], None] = lambda _line: None
) -> SyncCalibration:
    """Fit to the samples of ``dataset`` in which people talk (of a large one, to some of them), and write ``out``.

    ``sound.sync_fit`` takes that file. Raises :class:`UserError` if there is too little speech, and instead of overwriting a
    file that is no fit.
    """
    dataset = find_dataset(dataset)
    out = location(out)
    refuse_foreign(out, begins_with(MARK))
    speech = SpeechFinder(bring_to_node({SPEECH_FILE: WANTED_BY})[SPEECH_FILE])
    canonical = read_geometry(landmarker_file(WANTED_BY))
    talks: list[Talk] = []
    for seen, talk in enumerate(_talks(dataset, speech, canonical), 1):
        if talk is not None:
            talks.append(talk)
        report(f"{seen} samples, {len(talks)} of them with speech")
        if len(talks) == _MOST_TALKS:
            break
    speech_s = sum(talk.speech_s for talk in talks)
    if speech_s < _LEAST_S:
        raise UserError(
            f"the samples of {dataset} have {speech_s:.0f} s of speech, but a fit needs {_LEAST_S:.0f} s, and is good from "
            f"{ENOUGH_S:.0f} s on; curate more footage of people who talk, or use Faceloom's own fit"
        )
    found = []
    for fold in range(_FOLDS):
        others = fit([talk for i, talk in enumerate(talks) if i % _FOLDS != fold])
        found.append(found_share(others, talks[fold::_FOLDS]))
    version = _read_weight_versions(DatasetRecord.load(dataset).config).lip_sync
    before = found_share(LipSync.read(version=version), talks)
    made = SyncCalibration(fit(talks), len(talks), speech_s, float(np.mean(found)), before)
    made_from = {"dataset": str(dataset), "samples": made.talks, "speech_s": round(speech_s)}
    write_atomic(out, made.fit.to_json(made_from).encode())
    return made


def _talks(dataset: Path, speech: SpeechFinder, canonical: CanonicalFace) -> Iterator[Talk | None]:
    """Each sample; None if nobody speaks."""
    clips = list(kept_clips(dataset, None))
    # Evenly over the dataset, whose order may be that of its sources.
    rounds = -(-len(clips) // _MOST_TALKS)
    clips = [clip for first in range(rounds) for clip in clips[first::rounds]]
    try:
        for part, key in clips:
            index, tar = read_index(index_path(dataset, part)), tar_path(dataset, part)
            fields = {
                name: read_field(tar, index.entry(key, name))
                for name in ("video.mp4", "landmarks.u16.npy", "meta.json")
            }
            yield _talk(fields, speech, canonical)
    except (DamageError, LookupError, ValueError) as error:
        raise UserError(f"{error}; find all damage with: faceloom verify {quote_path(dataset)}") from None


def _talk(fields: dict[str, bytes], speech: SpeechFinder, canonical: CanonicalFace) -> Talk | None:
    meta = decode_field("meta.json", fields["meta.json"])
    valid = meta["n_valid"]
    with tempfile.NamedTemporaryFile(suffix=".mp4") as file:
        file.write(fields["video.mp4"])
        file.flush()
        try:
            sound = read_sound(file.name, 0.0, valid / meta["fps"], rate=SOUND_RATE, most_channels=1)
        except (av.FFmpegError, ValueError):
            return None
    if sound is None:
        return None
    heard = sound_features(sound[0])
    spoken = speech_in_steps(speech.probabilities([sound]), len(heard))
    if spoken.mean() < _LEAST_SPEECH:
        return None
    points = dequantise(decode_field("landmarks.u16.npy", fields["landmarks.u16.npy"]))[:valid]
    width, height = meta["source_wh"]
    shape = lip_shape(metric_landmarks(points, width, height, canonical).points)
    times_s = np.array(meta["pts_s"][:valid])
    return Talk(lip_features(shape, times_s, times_s[0], len(heard)), heard, spoken)
