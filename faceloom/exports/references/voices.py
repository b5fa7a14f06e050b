"""Validate ``--voice-references``, which gives each exported clip its person's speech from another clip."""

from pathlib import Path

from faceloom.curation.config import CurationConfig
from faceloom.errors import UserError
from faceloom.exports.registry import TARGETS
from faceloom.exports.selection.audio_rules import require_speakers


def validate_voice_references(trainer: str, dataset: Path, config: CurationConfig) -> None:
    """Raise :class:`UserError` unless the trainer can read voice references and the dataset records who speaks.

    The dataset need not exist yet, if its configuration includes the speaker measurement.
    """
    capable_trainers = [name for name, target in TARGETS.items() if target.trainer.add_voices(target)]
    if trainer not in capable_trainers:
        raise UserError(
            f"--voice-references works only with --for {' and '.join(capable_trainers)}, not with {trainer}; "
            "remove the option"
        )
    require_speakers("--voice-references", dataset, config)
