"""List the clips of one block that an export has yet to extract. This can run on any node."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace
from pathlib import Path

from faceloom.curation.audio.other_voices import find_other_voices
from faceloom.curation.audio.stored_music import find_music
from faceloom.curation.config import CurationConfig
from faceloom.exports.clips.lip_sync import plan_sync
from faceloom.exports.clips.takes import KeptSample
from faceloom.exports.kept_samples import KeptSampleReader
from faceloom.exports.outcomes import SCHEMA, find_fragment, is_set_aside, list_settled
from faceloom.exports.record import ExportRecord
from faceloom.exports.selection.audio_rules import find_unfit_audio
from faceloom.exports.selection.silence import SURPLUS_SILENCE_MESSAGE, find_silent
from faceloom.exports.selection.voices import needs_single_voice
from faceloom.exports.states import ClipExportState, ExportExclusionReason


@dataclass(frozen=True)
class ExportBlockRequest:
    """What the main process knows about one block, and passes to :class:`ExportBlockPlanner`.

    Attributes:
        chosen_ids: The ids of the chosen clips, or None for all.
        left_out: The reason for each sample that the dataset leaves out, by id.
        retry_ids: The ids of the failed clips that are tried again.
    """

    block: int
    chosen_ids: Collection[str] | None
    hidden_ids: Collection[str] | None
    """The samples that must not provide a reference image. None means the dropped ones."""
    left_out: Mapping[str, ExportExclusionReason]
    retry_ids: set[str]
    has_fragment: bool
    """Whether the block may have a fragment. False saves the request for it."""
    held_out: Collection[str] = ()
    """The ids of the samples for validation."""


@dataclass(frozen=True)
class ExportBlockPlanner:
    """Lists the remaining clips of a block from its files, on any node. It holds what is the same for all blocks."""

    reader: KeptSampleReader
    out: Path
    record: ExportRecord
    config: CurationConfig

    def plan(self, request: ExportBlockRequest) -> list[KeptSample]:
        """Return the clips of a block that have no final outcome yet, or that are tried again.

        A clip that is already known to be left out has its ``exclusion_reason`` set.
        """
        fragment = find_fragment(self.out, request.block) if request.has_fragment else SCHEMA.empty_table()
        settled_ids = list_settled(fragment) - request.retry_ids
        set_aside_rows = {
            row["clip_id"]: row
            for row in fragment.to_pylist()
            if is_set_aside(row) and row["clip_id"] not in settled_ids
        }
        if request.chosen_ids is not None:
            # A set-aside clip may stand in for a chosen sample that is the same clip under a new id.
            request = replace(request, chosen_ids={*request.chosen_ids, *set_aside_rows})

        clips = []
        for clip in self._read_clips(request):
            if clip.clip_id in set_aside_rows:
                clips.append(replace(clip, set_aside_row=set_aside_rows[clip.clip_id]))
            elif clip.clip_id not in settled_ids:
                reason = None if clip.exclusion_reason else request.left_out.get(clip.clip_id)
                clips.append(
                    clip if reason is None else replace(clip, exclusion_reason=reason.message, state=reason.state)
                )
        return clips

    def _read_clips(self, request: ExportBlockRequest) -> list[KeptSample]:
        """Read the requested clips of a block, and annotate them with what is known about their audio.

        A clip whose audio does not suit the target is marked as unfit, unless a reviewer has trimmed it or it counts
        towards ``--silent-share``.
        """
        block = request.block
        dataset = self.reader.dataset
        record = self.record
        dropped_ids = {clip for clip, reason in request.left_out.items() if reason.state is ClipExportState.DROPPED}
        hidden_ids = dropped_ids if request.hidden_ids is None else request.hidden_ids
        clips = self.reader.read(block, request.chosen_ids, hidden_ids, request.held_out)
        clips = plan_sync(clips, dataset, block, record.target, self.config)

        if record.speech:
            clips = [replace(clip, speech={}) for clip in clips]

        has_silent_share = record.silent_share is not None

        # This maps each sample whose person does not speak to "silent" or "listening". With `allow_silent`, curation
        # has kept such samples, so they must be found even without --silent-share.
        silent_roles = find_silent(dataset, block) if has_silent_share or self.config.sound.allow_silent else {}
        if has_silent_share:
            clips = [
                replace(clip, silence=silent_roles[clip.clip_id], transcript=None)
                if clip.clip_id in silent_roles
                else clip
                for clip in clips
            ]

        target = record.target
        one_voice = needs_single_voice(target, are_takes=self.config.export.takes) and not record.other_voices
        unfit_reasons = find_other_voices(dataset, block) if one_voice else {}
        ids_with_music = find_music(dataset, block) if target.uses_audio else ()
        if target.uses_audio:
            # Without --silent-share, there is no room for a silent person. With it, `silence` exempts the clip below.
            no_room = {clip: SURPLUS_SILENCE_MESSAGE for clip, role in silent_roles.items() if role == "silent"}
            unfit_reasons = no_room | find_unfit_audio(dataset, block, self.config) | unfit_reasons
        elif record.speech:
            # A generic target keeps the listeners whose role it can state, so these clips are judged when they are extracted.
            for clip in filter(lambda clip: clip.turns, clips):
                unfit_reasons.pop(clip.clip_id, None)
        return [
            clip
            if clip.trim_id or clip.silence
            else replace(clip, exclusion_reason=unfit_reasons.get(clip.clip_id), one_voice=one_voice)
            for clip in (replace(clip, has_music=clip.clip_id in ids_with_music) for clip in clips)
        ]
