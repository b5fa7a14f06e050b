"""What ``--voice-references`` changes for the trainers that read a voice, and when it is refused."""

from dataclasses import replace
from pathlib import Path

from faceloom.curation.config import CurationConfig
from faceloom.curation.exports import _recipes
from faceloom.curation.exports._audio_rules import require_speakers
from faceloom.curation.exports.targets import TARGETS, Target
from faceloom.errors import UserError

OPTION = "--voice-references"


def with_voices(target: Target) -> Target:
    """``target``, which must be one that reads voices, as it is with them."""
    if target.loader.references:  # it takes no voice without a picture
        columns = {**target.columns, "image": "reference", "audio": "voice"}
        return replace(target, columns=columns, arguments=f"{target.arguments} --task ref2va")
    cache = f"{_recipes.LTX2_CACHE}/{_recipes.LTX2_VOICES}/{target.folder}"
    return replace(target, columns={**target.columns, **target.optional}, caches=(*target.caches, cache))


def refuse_voices(trainer: str, dataset: Path, config: CurationConfig) -> None:
    """Raise :class:`UserError` unless the trainer reads voices, and ``dataset`` says who speaks. It need not exist yet."""
    readers = [name for name, each in TARGETS.items() if each.loader.references or "voice" in each.optional.values()]
    if trainer not in readers:
        raise UserError(f"{OPTION}: only --for {' and '.join(readers)} get voices, not {trainer}; leave it out")
    require_speakers(OPTION, dataset, config)
