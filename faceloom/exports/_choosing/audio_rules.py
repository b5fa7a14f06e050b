"""What a model that trains on audio needs of a clip: speech from its own lips, in sync.

``build --for`` makes these limits rules of curation. A plain build only measures, so its export applies them.
"""

from pathlib import Path

import pyarrow as pa

from faceloom.curation._audio.roles import SPEAKER_MEASURE
from faceloom.curation.config import CurationConfig
from faceloom.curation.measure.sound import SoundConfig
from faceloom.curation.rules.table import first_failure
from faceloom.errors import UserError
from faceloom.host._commands import quote_path
from faceloom.shards._contents.clips import ClipTable
from faceloom.shards._side_tables.measures import find_measure

_LIMITS = {"min_speech_share": 0.2, "max_still_lips_share": 0.2, "min_sync_gain": 0.2, "max_offset_ms": 120}
_MIN_SYNCNET_GAIN = 3
_REASONS = {
    "no_speech": "has too little speech",
    "still_lips": "has speech while the lips are still",
    "voice": "has a voice that does not match the lips",
    "out_of_sync": "has lips and audio out of sync",
}


def get_audio_limits(sound: SoundConfig) -> dict[str, float]:
    """The limits by their keys in the section ``sound``, for a run with these settings."""
    limits = _LIMITS | ({"min_sync_gain": _MIN_SYNCNET_GAIN} if sound.syncnet else {})
    return {key: value for key, value in limits.items() if not (sound.fix_sync and key == "max_offset_ms")}


def has_limits(sound: SoundConfig) -> bool:
    """Whether curation judges the audio."""
    return sound.required or any(getattr(sound, key) is not None for key in _LIMITS)


def is_judged_later(sound: SoundConfig) -> bool:
    """Whether curation measured each person's turns and left the judging to the export."""
    return sound.own_turns and not has_limits(sound)


def find_unfit_audio(dataset: Path, part: int, config: CurationConfig) -> dict[str, str]:
    """The clips of ``part`` that break a limit, each with the reason. A clip without a statistic passes its limit."""
    if not is_judged_later(config.sound):
        return {}
    (table,) = ClipTable(dataset, [part]).iter_samples(config.sound.statistics)
    return judge_audio(table, config)


def judge_audio(table: pa.Table, config: CurationConfig) -> dict[str, str]:
    """The same for these rows of the ledger."""
    sound = config.sound
    if not is_judged_later(sound):
        return {}
    limited = config.model_copy(update={"sound": sound.model_copy(update=get_audio_limits(sound))})
    # The table skips every rule but those of the audio, because only their statistics are read.
    found = {}
    for row in table.to_pylist():
        measured = {name: row[name] for name in sound.statistics if row.get(name) is not None}
        if measured and (broken := first_failure(measured, limited)):
            found[row["clip_id"]] = _REASONS[broken.rule]
    return found


def require_speakers(option: str, dataset: Path, config: CurationConfig) -> None:
    """Raise :class:`UserError` for ``option`` unless ``dataset`` says who speaks. It need not exist yet."""
    if SPEAKER_MEASURE not in config.measures and find_measure(dataset, SPEAKER_MEASURE) is None:
        raise UserError(
            f"{option}: {dataset} does not say who speaks; first run: "
            f"faceloom measure {quote_path(dataset)} --measure {SPEAKER_MEASURE}"
        )
