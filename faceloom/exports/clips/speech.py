"""Find the words that are spoken in exported clips, without reading their source videos.

The sample's ``meta.json`` says when a clip starts.
"""

from collections.abc import Collection, Mapping
from pathlib import Path

from faceloom.curation.audio.other_voices import find_other_voices
from faceloom.curation.audio.stored_transcripts import read_transcripts
from faceloom.curation.audio.transcript import Transcript
from faceloom.exports.targets.frames import Lengths
from faceloom.exports.targets.target import Target
from faceloom.shards.dataset import index_path, tar_path
from faceloom.shards.format.longer_span import long_enough
from faceloom.shards.index import DamageError, explain_damage, read_field, read_index
from faceloom.shards.schema import decode_field, get_audio_start_s


def read_single_voice_transcripts(dataset: Path, block: int, clip_ids: Collection[str]) -> dict[str, Transcript]:
    """Return the transcripts of these samples by id, except for samples in which another person's voice was detected."""
    transcripts = read_transcripts(dataset, block, clip_ids)
    # A transcript that was added after curation may contain the words of somebody else.
    for clip_id in find_other_voices(dataset, block):
        transcripts.pop(clip_id, None)
    return transcripts


def read_clip_speech(
    dataset: Path, block: int, target: Target, lengths: Lengths, frames_by_id: Mapping[str, int]
) -> dict[str, Transcript]:
    """Return the transcript of each clip that has already been extracted, trimmed to the clip's time span and keyed by
    its id.

    Clips without a transcript, or with another person's voice, are omitted.

    Args:
        lengths: The frame counts that the export's clips may have.
        frames_by_id: The clips to read, each with its number of frames.

    Raises:
        UserError: If the dataset is damaged.
    """
    transcripts = read_single_voice_transcripts(dataset, block, frames_by_id)
    speech_by_id = dict[str, Transcript]()
    if not transcripts:
        return speech_by_id
    try:
        index = read_index(index_path(dataset, block))
        for clip_id, transcript in transcripts.items():
            sample_meta = decode_field(
                "meta.json", read_field(tar_path(dataset, block), index.entry(clip_id, "meta.json"))
            )

            # A clip that outlasts its sample was extracted from a longer span around it, so take that span's metadata, as the
            # extractor does. It has `other_voice` if somebody else is heard there.
            meta = long_enough(sample_meta, target.fps, target.count_written_frames(lengths[-1]))
            if not meta.get("other_voice"):
                start_s = get_audio_start_s(meta)
                speech_by_id[clip_id] = transcript.between(start_s, start_s + frames_by_id[clip_id] / target.fps)
    except (DamageError, KeyError) as error:
        raise explain_damage(error, dataset) from None
    return speech_by_id
