"""Says what an export for a model that trains on audio lacks, and how to get it. No trainer would notice."""

import shlex
from collections.abc import Iterator

from faceloom.curation._audio import roles as _roles
from faceloom.curation._audio.said import TRANSCRIPT
from faceloom.curation.config import recorded_config
from faceloom.curation.exports._audio_rules import is_judged_later
from faceloom.curation.exports.plan import ExportPlan
from faceloom.host._plural import counted
from faceloom.shards._format.measures import find_measure
from faceloom.shards.dataset import DatasetRecord


def audio_notes(plan: ExportPlan, clips: int, with_words: int) -> Iterator[str]:
    """The lines for an export of so many ``clips``, of which ``with_words`` have what is said in their prompt."""
    if not plan.target.hears:
        return
    config = recorded_config(DatasetRecord.load(plan.dataset).config)
    if plan.target.speech is not None and with_words < clips:
        if TRANSCRIPT in config.measures or find_measure(plan.dataset, TRANSCRIPT) is not None:
            why = "their speech could not be made out, or was not transcribed when they were cut"
            why = f"they have another voice, {why}" if plan.record.other_voices else why
        else:
            command = f"faceloom measure {shlex.quote(str(plan.dataset))} --measure {TRANSCRIPT}"
            why = f"run `{command}`, then export to a new folder"
        yield f"note: no words in {clips - with_words} of {counted(clips, 'prompt')}; {why}"
    sound, unchecked = config.sound, []
    if not (is_judged_later(sound) or sound.fix_sync or sound.max_offset_ms is not None):
        unchecked.append("sync")
    if not (plan.record.other_voices or _roles.MEASURE in config.measures):
        unchecked.append("people who speak at once")
    if unchecked:
        yield (
            f"note: the audio was not checked for {' or for '.join(unchecked)}; for clips that are, run: "
            f"faceloom build FOOTAGE --for {plan.record.trainer} --out NEW"
        )
