"""Judge and describe the speech of an exported clip, complete its prompt, and write its caption file."""

import json
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

from faceloom.curation.audio.clip_speech import choose_clip_role, describe_speech
from faceloom.curation.audio.roles import LISTENING_REASON, MAX_LISTENING_S
from faceloom.curation.audio.stored_turns import OTHER_VOICE
from faceloom.exports.clips.takes import KeptSample
from faceloom.exports.prompts.words import add_silence_sentence, build_prompt, format_reference_prompt
from faceloom.exports.targets.target import Target
from faceloom.exports.timeline import UnfitError
from faceloom.shards.schema import get_audio_start_s
from faceloom.storage.whole_files import write_atomic


def judge_voices(kept_sample: KeptSample, meta: dict[str, Any]) -> KeptSample:
    """Return the clip, without its transcript if ``meta`` reports another person's voice.

    Only the metadata of a longer span around a sample has the entry ``other_voice``; see :func:`long_enough`.

    Raises:
        UnfitError: If there is another voice although the clip must have only one. A clip that has turns is judged by
            :func:`with_speech` instead.
    """
    if (other_voice_reason := meta.get("other_voice")) and kept_sample.one_voice and not kept_sample.turns:
        raise UnfitError(other_voice_reason)
    return replace(kept_sample, transcript=None) if other_voice_reason else kept_sample


def with_speech(
    kept_sample: KeptSample, target: Target, meta: dict[str, Any], sample_start_s: float, num_frames: int
) -> KeptSample:
    """Return a copy of the clip with its role, masks and timed words, if the export has those.

    Args:
        meta: The metadata of the time span from which the clip is extracted, with the final shift of its audio.
        sample_start_s: The time of the sample's first frame in the source, from which the stored turns count.

    Raises:
        UnfitError: If the exported audio has another voice although it must not. A generic target accepts a listener.
    """
    audio_start_s = get_audio_start_s(meta)
    turns = kept_sample.turns and kept_sample.turns.delay(sample_start_s - audio_start_s)
    duration_s = num_frames / target.fps
    has_other_voice = turns is not None and turns.sum_duration_s(OTHER_VOICE, duration_s) > MAX_LISTENING_S
    is_marked = turns is not None and target.one_folder and choose_clip_role(turns, duration_s) == "listening"
    if kept_sample.one_voice and has_other_voice and not is_marked:
        raise UnfitError(LISTENING_REASON)
    if kept_sample.speech is None:
        return kept_sample

    # A muted track does not show whether the person speaks.
    turns = turns if meta["audio"] == "kept" else None
    speech = describe_speech(turns, kept_sample.transcript, audio_start_s, num_frames, target.fps)
    return replace(kept_sample, speech=speech)


def with_prompt(
    kept_sample: KeptSample, target: Target, start_s: float, num_frames: int, *, has_voice: bool
) -> KeptSample:
    """Return a copy of the clip whose caption is the complete prompt, and whose transcript is limited to the
    exported time.

    Args:
        start_s: When the clip's audio begins, on the source's clock.
        has_voice: Whether the clip has a reference voice that the prompt can mention.
    """
    transcript = kept_sample.transcript and kept_sample.transcript.between(start_s, start_s + num_frames / target.fps)
    caption = add_silence_sentence(kept_sample.caption, kept_sample.silence)

    # `target.speech` names the style in which the model's prompts quote speech.
    prompt = build_prompt(target.speech, caption, transcript, music=kept_sample.has_music)
    if target.names_references:
        prompt = format_reference_prompt(prompt, voice=has_voice)
    return replace(kept_sample, caption=prompt, transcript=transcript)


def write_caption(out: Path, target: Target, kept_sample: KeptSample, details: Mapping[str, Any]) -> None:
    """Write the caption file next to a clip's video, if the trainer reads one. A JSON file also includes ``details``."""
    # `caption_suffix` is the extension of such a file, and is empty if there is none.
    if target.loader.caption_suffix:
        path = out / target.file("caption", kept_sample.clip_id)
        fields = {"caption": kept_sample.caption, **details}
        text = json.dumps(fields, ensure_ascii=False) if path.suffix == ".json" else kept_sample.caption
        write_atomic(path, text.encode())
