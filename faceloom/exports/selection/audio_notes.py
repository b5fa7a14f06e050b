"""Tell the user what an export for a model with audio lacks, such as transcripts or a sync check, and how to get it.

No trainer would notice these gaps. A measure, such as ``transcript``, runs either during curation, if
``config.measures`` lists it, or later with ``faceloom measure``, which stores a record of its own.
"""

import re
from collections.abc import Iterator, Mapping
from typing import Any

from faceloom.curation.audio import roles
from faceloom.curation.audio.transcript import TRANSCRIPT_MEASURE
from faceloom.curation.audio.whisper import CHINESE_SCRIPT_PROMPTS
from faceloom.curation.config import CurationConfig
from faceloom.curation.measure.transcript import CPU_MODEL, GPU_MODEL
from faceloom.curation.stored_settings import recorded_config
from faceloom.exports.plan import ExportPlan
from faceloom.exports.selection.audio_rules import is_judged_later
from faceloom.host.messages.commands import quote_path
from faceloom.host.messages.plural import pluralize
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.side_tables.measures import find_measure

_SMALL_WHISPER = re.compile(r"whisper-(?:tiny|base|small|medium)(?:\.en)?/?$")
"""Matches the names of the Whisper models for which a larger one is recommended."""


def describe_audio_problems(
    plan: ExportPlan, num_clips: int, num_with_words: int, num_in_chinese: int
) -> Iterator[str]:
    """Yield notes on missing transcripts, the choice of Chinese script, and audio checks that were not run.

    Nothing is yielded if the clips have no audio.

    Args:
        num_clips: The number of exported clips.
        num_with_words: How many of their prompts say what is spoken.
        num_in_chinese: How many of those quote Chinese.
    """
    if not plan.target.carries_audio:
        return
    config = recorded_config(DatasetRecord.load(plan.dataset).config)
    whisper_settings = _read_transcript_settings(plan, config)

    # ``speech`` is the style in which the trainer's prompts quote speech, or None if they do not. With
    # ``other_voices``, the export also has clips of listeners and of people who speak at once.
    if plan.target.speech is not None and num_with_words < num_clips:
        if whisper_settings is not None:
            explanation = "the speech was not recognised reliably, or had not been transcribed when the clips were cut"
            explanation = (
                f"either someone else is speaking, or {explanation}" if plan.record.other_voices else explanation
            )
        else:
            command = f"faceloom measure {quote_path(plan.dataset)} --measure {TRANSCRIPT_MEASURE}"
            explanation = f"run `{command}`, then export to a new folder"
        yield f"note: no transcript in {num_clips - num_with_words} of {pluralize(num_clips, 'prompt')}; {explanation}"
        if whisper_settings and (advice := _suggest_better_whisper(whisper_settings)):
            yield f"note: {advice}"

    # The keys of ``CHINESE_SCRIPT_PROMPTS`` are the two language codes that fix the script.
    if num_in_chinese and whisper_settings and whisper_settings.get("language") not in CHINESE_SCRIPT_PROMPTS:
        yield (
            "note: Whisper chose between simplified and traditional characters for "
            f"{pluralize(num_in_chinese, 'prompt')}; to set the script yourself, transcribe with --set "
            "measures.transcript.language=zh-Hans or zh-Hant"
        )

    # The sync counts as checked if the export applies the audio limits, or if curation corrected or limited the offset.
    # People who speak at once are found by the measure ``speaker``, and do not matter if the user wants such clips.
    sound = config.sound
    missing_checks = []
    if not ((plan.target.uses_audio and is_judged_later(sound)) or sound.fix_sync or sound.max_offset_ms is not None):
        missing_checks.append("sync")
    if plan.target.uses_audio and not (plan.record.other_voices or roles.SPEAKER_MEASURE in config.measures):
        missing_checks.append("overlapping speech")
    if missing_checks:
        correction = "" if sound.measure else "an export corrects only clear offsets; "
        yield (
            f"note: the dataset was not checked for {' or for '.join(missing_checks)}; {correction}to get checked "
            f"clips, run: faceloom build FOOTAGE --for {plan.record.trainer} --out NEW"
        )


def _read_transcript_settings(plan: ExportPlan, config: CurationConfig) -> Mapping[str, Any] | None:
    """Return the settings with which the dataset was transcribed.

    The result is None if it has no transcripts, and empty if they come from a table or from a user's own measure.
    """
    if TRANSCRIPT_MEASURE in config.measures:
        return {"model": CPU_MODEL, **config.measures[TRANSCRIPT_MEASURE]}

    # Otherwise the dataset may have been transcribed after curation. An imported table has no ``declaration``.
    record = find_measure(plan.dataset, TRANSCRIPT_MEASURE)
    return None if record is None else dict((record.declaration or {}).get("settings", {}))


def _suggest_better_whisper(whisper_settings: Mapping[str, Any]) -> str | None:
    """Return advice on how to transcribe more of the speech, or None if the settings name no model."""
    if "model" not in whisper_settings:
        return None

    # "ID" is a placeholder, which the user replaces with a model of their choice.
    model = GPU_MODEL if _SMALL_WHISPER.search(str(whisper_settings["model"])) else "ID"
    model_description = (
        "a larger Whisper model" if model == GPU_MODEL else "a Whisper model that is fine-tuned for the language"
    )
    return (
        f"{model_description} recognises more speech than {whisper_settings['model']}; build into a new "
        f"folder with --reuse and --set measures.transcript.model={model}"
    ) + ("" if whisper_settings.get("language") else ", and set measures.transcript.language if you know it")
