"""Implement ``--silent-share``, the maximum fraction of an export's clips in which the person is silent or listening.

The measure ``speaker`` records for each sample the person's *role* (speaking, listening or silent) and for how many
seconds they speak. A listener may say a few words.
"""

from collections.abc import Set
from fractions import Fraction
from pathlib import Path

import pyarrow as pa

from faceloom.curation.audio.roles import ROLE_COLUMN, SPEAKER_MEASURE, SPEAKING_COLUMN, is_silent_or_listening
from faceloom.curation.config import CurationConfig
from faceloom.errors import UserError
from faceloom.exports.registry import TARGETS
from faceloom.exports.selection.audio_rules import require_speakers
from faceloom.exports.selection.left_out import SCHEMA
from faceloom.exports.states import ClipExportState
from faceloom.shards.contents.measure_rows import read_measure_rows
from faceloom.shards.contents.table import SampleTable

SURPLUS_SILENCE_MESSAGE = "the person is silent or listens, and --silent-share leaves no room"


def validate_silent_share(
    share: float, trainer: str, dataset: Path, config: CurationConfig, *, has_voices: bool
) -> None:
    """Raise :class:`UserError` unless the value is a fraction, the trainer gets audio, and the dataset can identify
    silent clips.

    The dataset need not exist yet.

    Args:
        has_voices: Whether ``--voice-references`` was passed, which cannot be combined with this option.
    """
    if not (isinstance(share, int | float) and 0 <= share <= 1):
        raise UserError(f"--silent-share {share}: pass a fraction from 0 to 1, such as 0.15")

    # A trainer gets audio if its model is trained on it (``uses_audio``), or if its videos have an audio ``track``.
    capable_trainers = [name for name, target in TARGETS.items() if target.uses_audio or target.track]
    if trainer not in capable_trainers:
        raise UserError(
            f"--silent-share: an export for {trainer} has no audio; remove the option, or pass --for with one of "
            f"{', '.join(capable_trainers)}"
        )
    if has_voices:
        raise UserError("--silent-share and --voice-references cannot be combined, because a silent clip has no voice")
    rebuild_advice = f"run: faceloom build FOOTAGE --for {trainer} --silent-share {share:g} --out NEW"

    # With this setting, exported clips extend beyond their samples, but roles are known only for the samples.
    if config.window.longer_s:
        raise UserError(
            f"--silent-share: clips exported from {dataset} are longer than its samples, so it is unknown whether the "
            f"person stays silent; {rebuild_advice}"
        )

    # These settings make curation reject clips without speech, which matters only if some are wanted.
    if share and config.sound.min_speech_share and not config.sound.allow_silent:
        raise UserError(
            f"--silent-share: {dataset} was built with a filter that rejects footage without speech; {rebuild_advice}"
        )
    require_speakers("--silent-share", dataset, config)


def find_silent(dataset: Path, block: int) -> dict[str, str]:
    """Map the id of each of a block's samples in which the person does not speak to ``silent`` or ``listening``."""
    rows = read_measure_rows(dataset, block, SPEAKER_MEASURE, [ROLE_COLUMN, SPEAKING_COLUMN])
    return {
        row["clip_id"]: row[ROLE_COLUMN]
        for row in rows
        if is_silent_or_listening(row[ROLE_COLUMN], row[SPEAKING_COLUMN])
    }


def find_surplus(table: SampleTable, share: float, chosen_ids: Set[str] | None, absent_ids: Set[str]) -> pa.Table:
    """Return the silent or listening clips that exceed the allowed fraction, as rows of :data:`SCHEMA`.

    That is the schema of the clips that an export leaves out, each with a state and a message.

    The clips with the lowest ids stay. Ids are hashes, so this is a random choice that changes little as the dataset
    grows.

    Args:
        share: The maximum fraction of such clips among all clips.
        chosen_ids: The clips that are selected for the export, or None for all.
        absent_ids: The clips that do not count although they are selected.
    """
    num_other_clips = 0
    silent_tables = [SCHEMA.empty_table()]

    # The scope "stored" reads every sample of the dataset, even dropped ones, so only the two arguments exclude any.
    for batch in table.iter_batches(["clip_id", "part", ROLE_COLUMN, SPEAKING_COLUMN], "stored"):
        rows = []
        for clip_id, block, role, speaking_s in zip(*batch.to_pydict().values(), strict=True):
            if clip_id in absent_ids or (chosen_ids is not None and clip_id not in chosen_ids):
                continue
            if is_silent_or_listening(role, speaking_s):
                rows.append(
                    {
                        "clip_id": clip_id,
                        "part": block,
                        "state": ClipExportState.UNWANTED,
                        "message": SURPLUS_SILENCE_MESSAGE,
                    }
                )
            else:
                num_other_clips += 1
        silent_tables.append(pa.Table.from_pylist(rows, SCHEMA))

    silent_clips = pa.concat_tables(silent_tables).sort_by("clip_id")

    # Beside n other clips, s silent ones may stay if s / (s + n) ≤ share, that is s ≤ n · share / (1 - share). Exact
    # fractions keep rounding from losing a clip. The rest are returned.
    exact_share = Fraction(str(share))
    return silent_clips[len(silent_clips) if share == 1 else num_other_clips * exact_share // (1 - exact_share) :]
