"""Cuts a build's exported clips in the face worker, from the frames that it has decoded anyway."""

from contextlib import closing
from dataclasses import dataclass, replace
from pathlib import Path

from faceloom.curation._clock import StepClock
from faceloom.curation._cut.drafts import Draft
from faceloom.curation._pipeline.fetch import _LastSourceCache
from faceloom.curation.footage.video import FrameReader, Probe
from faceloom.curation.manifest.clips import Clip
from faceloom.errors import UserError
from faceloom.exports._cutting.copying import REUSABLE_FILES_SCHEMA
from faceloom.exports._cutting.precuts import Precut, store_precut
from faceloom.exports._cutting.reframing import ExportCrops
from faceloom.exports._targets.frames import Lengths
from faceloom.exports.cutting import ClipCutter, KeptClip
from faceloom.exports.targets import Target
from faceloom.shards.schema import decode_field
from faceloom.storage._whole_files import make_folder
from faceloom.storage.transfers import Attempts, attempts


@dataclass
class Precutter:
    """For an export of the dataset ``root`` that takes precuts. It raises nothing: the export cuts what is missing."""

    root: str
    target: Target
    lengths: Lengths
    shapes: ExportCrops
    _can_store: bool = True

    def cut(
        self, clip: Clip, sources: _LastSourceCache, draft: Draft, probed: Probe, reader: FrameReader, clock: StepClock
    ) -> Draft:
        """``draft`` with its clip. ``sources`` has ``clip`` open, and ``reader`` reads its part ``probed``."""
        if draft._earlier or not self._can_store:  # a build that has the sample's video mostly has the clip, too
            return draft
        with clock.step("export"), closing(Attempts(self.shapes.config.storage)) as own:
            try:
                precut = _DraftCutter(self, str(own.scratch.folder)).cut_draft(clip, sources, draft, probed, reader)
                return replace(draft, _precut=precut.to_bytes())
            except Exception:  # the export meets the same, and gives it a row
                return draft

    def store(self, draft: Draft, checksum: str | None) -> Draft:
        """Write the clip of ``draft``, whose source has this ``file_checksum``. Returns the draft without it."""
        if draft._precut is not None and self._can_store:
            path = _DraftCutter(self, ".").locate(draft, checksum)
            try:
                with attempts(self.shapes.config.storage):
                    store_precut(path, draft._precut)
            except (OSError, UserError):
                self._can_store = False  # waiting for the storage again and again would cost clips their deadline
        return replace(draft, _precut=None)


class _DraftCutter(ClipCutter):
    """Takes the export's own steps, so that the bytes are the same, but for a draft. It writes to the folder ``out``."""

    def __init__(self, wanted: Precutter, out: str) -> None:
        config = wanted.shapes.config
        repeats = config.video.max_repeated_share if config.quality.judge_exports else None
        how = wanted.target, wanted.lengths, config.storage, wanted.shapes, REUSABLE_FILES_SCHEMA.empty_table(), repeats
        super().__init__(wanted.root, out, *how)
        self._salvage = config.video.salvage

    def cut_draft(
        self, clip: Clip, sources: _LastSourceCache, draft: Draft, probed: Probe, reader: FrameReader
    ) -> Precut:
        """As :meth:`Precutter.cut`, but raises whatever keeps the clip from being exported."""
        self._sources, kept = sources, KeptClip(0, clip, clip.clip_id, {}, "")
        landmarks = decode_field("landmarks.u16.npy", draft.fields["landmarks.u16.npy"])
        take = self._choose_frames_and_crop(
            kept, draft.meta, landmarks, sources.probe(probed.path, self._salvage), StepClock()
        )
        take = replace(take, reader=reader if _reads_alike(probed, take.probed) else None)
        for name in self._target._list_clip_files(kept.clip_id):
            make_folder((self._out / name).parent)
        written = self._make_videos(take, self._read_audio_track(take))
        assert written is not None
        others = {part: self._output_path(part, kept).read_bytes() for part in self._measured}
        return Precut(self._output_path("video", kept).read_bytes(), written.key, take.frames, others)

    def locate(self, draft: Draft, checksum: str | None) -> Path:
        """Where the export will look for the clip."""
        return self._precut_path(draft.meta, checksum)


def _reads_alike(part: Probe, exported: Probe) -> bool:
    """Whether readers of both are sure to give the same pixels. Fields are completed from the frames around them."""
    has_fields = any(each._combing is not None or each.interlaced for each in (part, exported))
    return not has_fields and len({(each.width, each.height, len(each.pts_s)) for each in (part, exported)}) == 1
