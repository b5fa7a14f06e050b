"""Extract a build's exported clips inside the face worker, from frames that it has decoded anyway.

The result, an early clip, waits in the dataset until the export takes it.

The *face worker* is the process that analyses a video and extracts its samples. ``shapes.config`` is the dataset's
configuration. The methods and private attributes that ``_DraftExtractor`` does not define are those of ``ClipExtractor``.
"""

from contextlib import closing
from dataclasses import dataclass, replace
from pathlib import Path

from faceloom.curation.clock import StepClock
from faceloom.curation.extraction.drafts import Draft
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.pipeline.fetch import LastSourceCache
from faceloom.errors import UserError
from faceloom.exports.clips.audio import read_audio_track
from faceloom.exports.clips.early_clips import EarlyClip, store_early_clip
from faceloom.exports.clips.extractor import ClipExtractor
from faceloom.exports.clips.file_reuse import REUSABLE_FILES_SCHEMA
from faceloom.exports.clips.takes import KeptSample
from faceloom.exports.reframing import ExportCrops
from faceloom.exports.targets.frames import Lengths
from faceloom.exports.targets.target import Target
from faceloom.shards.schema import decode_field
from faceloom.storage.transfers import Attempts, attempts
from faceloom.storage.whole_files import make_folder
from faceloom.video.frame_reader import FrameReader
from faceloom.video.probe import Probe


@dataclass
class EarlyExtractor:
    """Extracts and stores the early clips for one export.

    A failure to extract or to store an early clip is ignored, because the export extracts whatever is missing.

    Attributes:
        root: The dataset's folder.
        target: The trainer and model of the export.
        lengths: The frame counts that a clip may have.
        shapes: The export's crop settings.
        _can_store: False once storing has failed, which turns early extraction off.
    """

    root: str
    target: Target
    lengths: Lengths
    shapes: ExportCrops
    _can_store: bool = True

    def extract(
        self, clip: Clip, sources: LastSourceCache, draft: Draft, probed: Probe, reader: FrameReader, clock: StepClock
    ) -> Draft:
        """Return the draft with its serialised early clip attached, or unchanged if no early clip was made.

        Args:
            sources: The cache in which the video is open.
            probed: The probe of the part of the source that ``reader`` reads.
            reader: The worker's reader, which may have the frames in memory.
        """
        # `reusable_fields` is non-empty if the draft reuses the video of an earlier build's sample. If an earlier build
        # had the sample's video, its export usually has the clip too.
        if draft.reusable_fields or not self._can_store:
            return draft
        with clock.step("export"), closing(Attempts(self.shapes.config.storage)) as local_attempts:
            try:
                early_clip = _DraftExtractor(self, str(local_attempts.scratch.folder)).extract_draft(
                    clip, sources, draft, probed, reader
                )
                return replace(draft, early_clip=early_clip.to_bytes())
            except Exception:  # The export will hit the same error, and record it as the clip's outcome.
                return draft

    def store(self, draft: Draft, checksum: str | None) -> Draft:
        """Write the draft's early clip into the dataset, if it has one, and return the draft without it.

        Args:
            checksum: The ``file_checksum`` of the draft's source.
        """
        if draft.early_clip is not None and self._can_store:
            # This extractor only computes the path, so its output folder does not matter.
            path = _DraftExtractor(self, ".").locate(draft, checksum)
            try:
                with attempts(self.shapes.config.storage):
                    store_early_clip(path, draft.early_clip)
            except OSError, UserError:
                self._can_store = (
                    False  # Waiting for the storage for every sample would make videos miss their deadline.
                )
        return replace(draft, early_clip=None)


class _DraftExtractor(ClipExtractor):
    """An extractor that works on a draft instead of a stored sample, and writes its files into the folder ``out``.

    It reuses the steps of :class:`ClipExtractor`, so that the files have the same bytes as those that the export would
    extract.
    """

    def __init__(self, early_extractor: EarlyExtractor, out: str) -> None:
        config = early_extractor.shapes.config

        # The empty table offers no earlier files to copy, but makes the extractor compute the cache key and the checksums.
        super().__init__(
            early_extractor.root,
            out,
            early_extractor.target,
            early_extractor.lengths,
            config.storage,
            early_extractor.shapes,
            REUSABLE_FILES_SCHEMA.empty_table(),
            config.video.max_repeated_share,  # It must equal the export's, because it is part of an early clip's name.
        )

    def extract_draft(
        self, clip: Clip, sources: LastSourceCache, draft: Draft, probed: Probe, reader: FrameReader
    ) -> EarlyClip:
        """Extract a draft's exported clip, and return its files. Any error that would keep the clip from being exported is
        raised.

        Args:
            sources: The cache in which the video is open.
            probed: The probe of the part of the source that ``reader`` reads.
            reader: The worker's reader. It is used only if it is certain to give the same pixels as the export's own.
        """
        self.sources = sources

        # The draft is not stored yet, so it has no block number and no entries in a tar. The caption is written by the
        # export.
        kept_sample = KeptSample(0, clip, clip.clip_id, {}, "")
        landmarks = decode_field("landmarks.u16.npy", draft.fields["landmarks.u16.npy"])
        spec = self.choose_frames_and_crop(kept_sample, draft.meta, landmarks, sources.probe(probed.path), StepClock())
        spec = replace(spec, reader=reader if _decodes_same_pixels(probed, spec.probed) else None)

        for name in self.target.list_clip_files(kept_sample.clip_id):
            make_folder((self.out / name).parent)
        checksums = self.videos.write(spec, read_audio_track(spec, self.target), sources)
        assert checksums is not None
        landmark_files = {part: self.output_path(part, kept_sample).read_bytes() for part in self.videos.measured}
        return EarlyClip(
            self.output_path("video", kept_sample).read_bytes(), checksums.key, spec.frames, landmark_files
        )

    def locate(self, draft: Draft, checksum: str | None) -> Path:
        """Return the path at which the export will look for the draft's early clip."""
        return self.early_clip_path(draft.meta, checksum)


def _decodes_same_pixels(worker_probe: Probe, export_probe: Probe) -> bool:
    """Return whether readers of the two probes are certain to give the same pixels.

    This is not certain for interlaced video, because deinterlacing fills in each field from the neighbouring frames.
    """
    # `interlaced` is the file's own flag, and `combing` is set if interlacing was detected in the pixels.
    is_interlaced = any(probed.combing is not None or probed.interlaced for probed in (worker_probe, export_probe))
    return (
        not is_interlaced
        and len({(probed.width, probed.height, len(probed.pts_s)) for probed in (worker_probe, export_probe)}) == 1
    )
