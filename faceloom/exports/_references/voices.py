"""What ``--voice-references`` changes for the trainers that read a voice, and when it is refused."""

from pathlib import Path

from faceloom.curation.config import CurationConfig
from faceloom.errors import UserError
from faceloom.exports._choosing.audio_rules import require_speakers
from faceloom.exports.targets import TARGETS, Target

VOICE_REFERENCES_OPTION = "--voice-references"


def add_voice_references(target: Target) -> Target:
    """``target``, which must be one that reads voices, as it is with them."""
    return target._trainer.add_voices(target) or target


def validate_voice_references(trainer: str, dataset: Path, config: CurationConfig) -> None:
    """Raise :class:`UserError` unless the trainer reads voices, and ``dataset`` says who speaks. It need not exist yet."""
    readers = [name for name, each in TARGETS.items() if each._trainer.add_voices(each)]
    if trainer not in readers:
        raise UserError(
            f"{VOICE_REFERENCES_OPTION}: only --for {' and '.join(readers)} get voices, not {trainer}; leave it out"
        )
    require_speakers(VOICE_REFERENCES_OPTION, dataset, config)
