"""``--silent-share``: the clips in which the person is silent or listens, and how many of them an export takes."""

from collections.abc import Set
from fractions import Fraction
from pathlib import Path

import pyarrow as pa

from faceloom.curation._audio.roles import ROLE_COLUMN, SPEAKER_MEASURE, SPEAKING_COLUMN, is_silent_or_listening
from faceloom.curation.config import CurationConfig
from faceloom.errors import UserError
from faceloom.exports._choosing.audio_rules import require_speakers
from faceloom.exports._states import ClipExportState
from faceloom.exports._updating.left_out import SCHEMA
from faceloom.exports.targets import TARGETS
from faceloom.managing._measured import read_measure_rows
from faceloom.shards._contents.table import SampleTable

OPTION = "--silent-share"
SURPLUS_SILENCE_MESSAGE = f"the person is silent or listens, and {OPTION} leaves no room"


def validate_silent_share(
    share: float, trainer: str, dataset: Path, config: CurationConfig, *, has_voices: bool
) -> None:
    """Raise :class:`UserError` unless the trainer gets audio, and ``dataset`` can have such clips. It need not exist yet."""
    if not (isinstance(share, int | float) and 0 <= share <= 1):
        raise UserError(f"{OPTION} {share}: give a share from 0 to 1, such as 0.15")
    with_audio = [name for name, each in TARGETS.items() if each.hears or each.track]
    if trainer not in with_audio:
        raise UserError(f"{OPTION}: {trainer} gets no audio; leave it out, or take one of {', '.join(with_audio)}")
    if has_voices:
        raise UserError(f"{OPTION} and --voice-references cannot be combined, because a silent clip has no voice")
    anew = f"run: faceloom build FOOTAGE --for {trainer} {OPTION} {share:g} --out NEW"
    if config.window.longer_s:
        raise UserError(
            f"{OPTION}: the clips of {dataset} outlast its samples, so it cannot tell who is silent; {anew}"
        )
    if share and config.sound.min_speech_share and not config.sound.allow_silent:
        raise UserError(f"{OPTION}: {dataset} rejects clips without speech; {anew}")
    require_speakers(OPTION, dataset, config)


def find_silent(dataset: Path, part: int) -> dict[str, str]:
    """``silent`` or ``listening``, by id, for each such sample of ``part``."""
    rows = read_measure_rows(dataset, part, SPEAKER_MEASURE, [ROLE_COLUMN, SPEAKING_COLUMN])
    return {
        row["clip_id"]: row[ROLE_COLUMN]
        for row in rows
        if is_silent_or_listening(row[ROLE_COLUMN], row[SPEAKING_COLUMN])
    }


def find_surplus(table: SampleTable, share: float, chosen: Set[str] | None, absent: Set[str]) -> pa.Table:
    """Rows of :data:`SCHEMA` for the silent clips beyond ``share``. Only ``chosen`` clips count that are not ``absent``.

    The clips with the lowest ids stay. Ids are hashes, so that is a random choice, which changes little as a dataset grows.
    """
    others = 0
    found = [SCHEMA.empty_table()]
    for batch in table.iter_batches(["clip_id", "part", ROLE_COLUMN, SPEAKING_COLUMN], "stored"):
        rows = []
        for clip, part, role, speaking_s in zip(*batch.to_pydict().values(), strict=True):
            if clip in absent or (chosen is not None and clip not in chosen):
                continue
            if is_silent_or_listening(role, speaking_s):
                rows.append(
                    {
                        "clip_id": clip,
                        "part": part,
                        "state": ClipExportState.UNWANTED,
                        "message": SURPLUS_SILENCE_MESSAGE,
                    }
                )
            else:
                others += 1
        found.append(pa.Table.from_pylist(rows, SCHEMA))
    silent = pa.concat_tables(found).sort_by("clip_id")
    exact = Fraction(str(share))
    return silent[len(silent) if share == 1 else others * exact // (1 - exact) :]
