"""Finds the words of a clip that is cut already. The sample's ``meta.json`` tells when it begins, so no source is read."""

from collections.abc import Collection, Mapping
from pathlib import Path

from faceloom.errors import UserError
from faceloom.exports._cutting.timeline import get_sound_start_s
from faceloom.exports._prompts.words import Transcript, read_transcripts
from faceloom.exports._targets.frames import Lengths
from faceloom.exports.cutting import long_enough
from faceloom.exports.targets import Target
from faceloom.host._commands import quote_path
from faceloom.managing._other_voices import find_other_voices
from faceloom.shards.dataset import index_path, tar_path
from faceloom.shards.index import DamageError, read_field, read_index
from faceloom.shards.schema import decode_field


def read_single_voice_transcripts(dataset: Path, part: int, clip_ids: Collection[str]) -> dict[str, Transcript]:
    """The transcripts of those of these samples that have only their own person's voice."""
    words = read_transcripts(dataset, part, clip_ids)
    for clip_id in find_other_voices(dataset, part):  # a transcript that was added later has the words of somebody else
        words.pop(clip_id, None)
    return words


def read_clip_speech(
    dataset: Path, part: int, target: Target, lengths: Lengths, frames: Mapping[str, int]
) -> dict[str, Transcript]:
    """What is said in the clips of ``part`` that have so many ``frames``, by id, in an export with these ``lengths``.

    Raises :class:`UserError` if the dataset is damaged.
    """
    words = read_single_voice_transcripts(dataset, part, frames)
    said = dict[str, Transcript]()
    if not words:
        return said
    try:
        index = read_index(index_path(dataset, part))
        for clip, transcript in words.items():
            sample = decode_field("meta.json", read_field(tar_path(dataset, part), index.entry(clip, "meta.json")))
            meta = long_enough(sample, target.fps, target.written(lengths[-1]))
            if not meta.get("other_voice"):
                start_s = get_sound_start_s(meta)
                said[clip] = transcript.between(start_s, start_s + frames[clip] / target.fps)
    except (DamageError, KeyError) as error:
        raise UserError(f"{error}; find all damage with: faceloom verify {quote_path(dataset)}") from None
    return said
