"""Says what an export for a model that trains on audio lacks, and how to get it. No trainer would notice."""

import re
from collections.abc import Iterator, Mapping
from typing import Any

from faceloom.curation._audio import roles as _roles
from faceloom.curation._audio.said import TRANSCRIPT_MEASURE
from faceloom.curation._audio.whisper import CHINESE_SCRIPT_PROMPTS
from faceloom.curation.config import CurationConfig, recorded_config
from faceloom.curation.measure._transcript import CPU_MODEL, GPU_MODEL
from faceloom.exports._choosing.audio_rules import is_judged_later
from faceloom.exports.plan import ExportPlan
from faceloom.host._commands import quote_path
from faceloom.host._plural import pluralize
from faceloom.shards._side_tables.measures import find_measure
from faceloom.shards.dataset import DatasetRecord

_SMALL_WHISPER = re.compile(r"whisper-(?:tiny|base|small|medium)(?:\.en)?/?$")


def describe_audio_problems(plan: ExportPlan, clips: int, with_words: int, in_chinese: int) -> Iterator[str]:
    """The lines for an export of so many ``clips``, of which ``with_words`` have what is said in their prompt.

    ``in_chinese`` of these quote Chinese.
    """
    if not plan.target.hears:
        return
    config = recorded_config(DatasetRecord.load(plan.dataset).config)
    whisper = _transcript_settings(plan, config)
    if plan.target.speech is not None and with_words < clips:
        if whisper is not None:
            why = "their speech was not understood well enough, or was not transcribed when they were cut"
            why = f"they have another voice, {why}" if plan.record.other_voices else why
        else:
            command = f"faceloom measure {quote_path(plan.dataset)} --measure {TRANSCRIPT_MEASURE}"
            why = f"run `{command}`, then export to a new folder"
        yield f"note: no words in {clips - with_words} of {pluralize(clips, 'prompt')}; {why}"
        if whisper and (better := _better(whisper)):
            yield f"note: {better}"
    if in_chinese and whisper and whisper.get("language") not in CHINESE_SCRIPT_PROMPTS:
        yield (
            f"note: Whisper chose between simplified and traditional characters for {pluralize(in_chinese, 'prompt')}; "
            "to choose yourself, transcribe with --set measures.transcript.language=zh-Hans or zh-Hant"
        )
    sound = config.sound
    unchecked = []
    if not (is_judged_later(sound) or sound.fix_sync or sound.max_offset_ms is not None):
        unchecked.append("sync")
    if not (plan.record.other_voices or _roles.SPEAKER_MEASURE in config.measures):
        unchecked.append("people who speak at once")
    if unchecked:
        yield (
            f"note: the audio was not checked for {' or for '.join(unchecked)}; for clips that are, run: "
            f"faceloom build FOOTAGE --for {plan.record.trainer} --out NEW"
        )


def _transcript_settings(plan: ExportPlan, config: CurationConfig) -> Mapping[str, Any] | None:
    """None if the dataset has no transcripts, and empty if they come from a table or from a measure of the user's."""
    if TRANSCRIPT_MEASURE in config.measures:
        return {"model": CPU_MODEL, **config.measures[TRANSCRIPT_MEASURE]}
    record = find_measure(plan.dataset, TRANSCRIPT_MEASURE)
    return None if record is None else dict((record.declaration or {}).get("settings", {}))


def _better(whisper: Mapping[str, Any]) -> str | None:
    """How more speech would be understood than with these settings."""
    if "model" not in whisper:
        return None
    model = GPU_MODEL if _SMALL_WHISPER.search(str(whisper["model"])) else "ID"
    which = "a larger Whisper" if model == GPU_MODEL else "a Whisper that is fine-tuned for the language"
    return (
        f"{which} understands more than {whisper['model']}; build into a new folder with --reuse and "
        f"--set measures.transcript.model={model}"
        + ("" if whisper.get("language") else ", and set measures.transcript.language if you know it")
    )
