"""Find the results that an earlier release has stored under other keys, so that its analysis can be read as it was made.

Each function makes such a result available under today's ``inputs``. This applies only without the footage. With it,
the result is computed again.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

import numpy as np

from faceloom.curation.analysis.store.cache import AnalysisStore, AnalysisTable
from faceloom.curation.analysis.store.keys import hash_shot
from faceloom.curation.analysis.store.tables import CENSUS_TABLE, PANELS_TABLE, TRACKS_TABLE
from faceloom.curation.analysis.track import refit_sightings
from faceloom.curation.character.config import CensusConfig
from faceloom.curation.measure.view import Shot
from faceloom.curation.motion.geometry import POSE_TAGS
from faceloom.landmarks.geometry import CanonicalFace
from faceloom.landmarks.landmarker import Region
from faceloom.landmarks.lips import LIPS_KEY
from faceloom.video.audio.voice_source import VoiceSource


def adopt_former_census(store: AnalysisStore, inputs: Sequence[object], config: CensusConfig) -> None:
    """Adopt a census that was stored under the plain values of its settings, ``inputs[2]``, without their retired keys."""
    if not store.footage:
        settings = config.model_dump(mode="json", exclude={"fps", "rest"})
        store.adopt(CENSUS_TABLE, inputs, [*inputs[:2], settings, *inputs[3:]])


def adopt_former_panel(store: AnalysisStore, inputs: Sequence[object]) -> None:
    """Adopt a panel for which the lines of a wall may have been taken for seams.

    Its key lacks the last input, the faces that may cross a line, and may also lack the tag for patterned walls before it.
    """
    if not store.footage:
        store.adopt(PANELS_TABLE, inputs, inputs[:-1])
        store.adopt(PANELS_TABLE, inputs, inputs[:-2])


def adopt_former_sightings(
    store: AnalysisStore,
    inputs: Mapping[str, Any],
    untagged_inputs: Mapping[str, Any],
    lips_version: int,
    canonical: CanonicalFace,
    panel: Region | None,
) -> None:
    """Adopt sightings whose key lacks some of the tags for poses and lips.

    Their lips stay as they are. If they lack the pose tags, their poses are fitted again from their landmarks.
    """
    if not store.footage:
        uncorrected_inputs = {**untagged_inputs, **POSE_TAGS}
        store.adopt(TRACKS_TABLE, inputs, {**uncorrected_inputs, LIPS_KEY: lips_version})
        store.adopt(TRACKS_TABLE, inputs, untagged_inputs, partial(refit_sightings, panel=panel, canonical=canonical))
        store.adopt(TRACKS_TABLE, inputs, uncorrected_inputs)


def adopt_former_voice_source(
    store: AnalysisStore, table: AnalysisTable[VoiceSource], inputs: Sequence[object]
) -> None:
    """Adopt a voice source of the table's first revision, which lacks the last input and the last two columns."""
    if not store.footage:
        names = ("from_file", "track", "channel", "gain_db")
        former_table = replace(
            table,
            revision=1,
            columns={name: table.columns[name] for name in names},
            decode=lambda row: VoiceSource(*(row[name] for name in names)),
        )
        if (voice_source := store.peek(former_table, inputs[:-1])) is not None:
            store.record_result(table, inputs, voice_source)


def adopt_former_measure_result[T](
    store: AnalysisStore,
    table: AnalysisTable[T],
    inputs: Sequence[object],
    make_untagged_inputs: Callable[[Callable[[Shot], str]], object],
) -> None:
    """Adopt a packaged measure's result whose key lacks the measure's ``cache_tag``, or hashes former head poses.

    Packaged measures do not read the poses, so their results hold for sightings whose poses were fitted again.

    Args:
        make_untagged_inputs: Returns the inputs without the tag, given the function that hashes a shot.
    """
    if not store.footage:
        if store.list_adopted_results(TRACKS_TABLE):
            store.adopt(table, inputs, make_untagged_inputs(partial(_hash_shot_before_refit, store)))
        store.adopt(table, inputs, make_untagged_inputs(hash_shot))


def _hash_shot_before_refit(store: AnalysisStore, shot: Shot) -> str:
    """Return the hash that a shot had with the earlier build's head poses, or "" if that build did not track it."""
    if "_former_digest" not in shot.memo:
        shot.memo["_former_digest"] = ""
        for sightings in store.list_adopted_results(TRACKS_TABLE):
            start = int(np.searchsorted(sightings.times_s, shot.times_s[0]))
            record = sightings.record.frames(slice(start, start + len(shot.record)))
            if np.array_equal(record.points, shot.record.points, equal_nan=True):
                shot.memo["_former_digest"] = hash_shot(replace(shot, record=record, memo={}))
    return str(shot.memo["_former_digest"])
