"""Move the clips that were already extracted during a build into its export.

One task plans a block, moves its early clips into place and commits it, without opening any source video.

A sample without an early clip is committed as left out with the state ``WAITING``, so that a worker extracts it later.
The methods and private attributes that ``_EarlyClipTaker`` does not define are those of ``ClipExtractor``.
"""

from collections import Counter
from dataclasses import dataclass, replace
from pathlib import Path

import cv2

from faceloom.exports.clips.caption_files import judge_voices, with_prompt, with_speech, write_caption
from faceloom.exports.clips.commit import ExportBlockCommitter
from faceloom.exports.clips.early_clips import StoredEarlyClip, remove_early_clips
from faceloom.exports.clips.extractor import ClipExtractor
from faceloom.exports.clips.remaining import ExportBlockPlanner, ExportBlockRequest
from faceloom.exports.clips.takes import Extraction, KeptSample
from faceloom.exports.reframing import ExportCrops, get_stored_crop
from faceloom.exports.states import ClipExportState
from faceloom.exports.timeline import UnfitError
from faceloom.shards.format.longer_span import long_enough
from faceloom.shards.index import DamageError
from faceloom.shards.schema import get_audio_start_s
from faceloom.storage.whole_files import map_blocks

_WAITING_MESSAGE = "waits to be cut from its source"


@dataclass(frozen=True)
class EarlyClipPlacement:
    """The result of placing one block's early clips.

    Attributes:
        block: The number of the block, which has been committed.
        outcomes: The numbers of clips that were ``exported`` and ``left out``.
        is_whole: Whether the block is finished. If not, its other clips must still be extracted from their sources.
    """

    block: int
    outcomes: Counter[str]
    is_whole: bool


@dataclass(frozen=True)
class EarlyClipPlacer:
    """Places the early clips of an export, one block at a time. It holds the settings that all blocks share.

    Attributes:
        shapes: The export's crop settings.
        max_repeated_share: The maximum fraction of repeated frames in a clip, or None if there is no limit.
    """

    planner: ExportBlockPlanner
    committer: ExportBlockCommitter
    shapes: ExportCrops | None
    max_repeated_share: float | None

    def place(self, request: ExportBlockRequest) -> EarlyClipPlacement | None:
        """Move a block's early clips into the export, and commit the block. It is safe to repeat this.

        Returns:
            The result, or None if some clips need their source and none had an early clip. The whole block is then left to
            the export's workers.

        Raises:
            OSError: If a file cannot be read or written.
            UserError: If the dataset or the export is damaged.
        """
        clips = self.planner.plan(request)
        taker = _EarlyClipTaker(self)
        extractions = map_blocks(self.committer.out, lambda index: taker.take(clips[index]), range(len(clips)))
        finished_extractions = [
            extraction for extraction in extractions if extraction.clip.state is not ClipExportState.WAITING
        ]
        if len(finished_extractions) < len(extractions) and not taker.taken:
            return None
        self.committer.commit(request.block, extractions)
        remove_early_clips(
            taker.taken, taker.videos.measured
        )  # Do this after the commit, so that a retry still finds them.
        outcomes = Counter(
            "left out" if extraction.exclusion_reason else "exported" for extraction in finished_extractions
        )
        return EarlyClipPlacement(request.block, outcomes, len(finished_extractions) == len(extractions))


class _EarlyClipTaker(ClipExtractor):
    """An extractor that takes early clips instead of encoding videos.

    It reuses the steps of :class:`ClipExtractor`, so that the files have the same bytes. Since it encodes nothing, it
    needs no local files and writes directly into the export.

    Attributes:
        taken: The paths of the early clips that have been placed.
    """

    def __init__(self, placer: EarlyClipPlacer) -> None:
        committer = placer.committer
        num_threads = cv2.getNumThreads()

        # The two dots stand in for the dataset and the output folder, which are set below. None says that there are no
        # earlier exports to copy from.
        super().__init__(
            ".",
            ".",
            committer.record.target,
            committer.record.lengths,
            committer.storage,
            placer.shapes,
            None,
            placer.max_repeated_share,
        )
        cv2.setNumThreads(num_threads)  # Undo the base class's setting, because this may be the user's process.
        self.root = placer.planner.reader.dataset
        self.out = committer.out
        self.taken: list[Path] = []

    def take(self, kept: KeptSample) -> Extraction:
        """Place a sample's early clip, and return the outcome. A sample without an intact one is marked as waiting to
        be extracted.
        """
        if kept.exclusion_reason:
            return Extraction(kept, exclusion_reason=kept.exclusion_reason)
        try:
            return self._put_in_place(kept) or Extraction(
                replace(kept, state=ClipExportState.WAITING), exclusion_reason=_WAITING_MESSAGE
            )
        except UnfitError as error:
            return Extraction(kept, exclusion_reason=str(error))

    def _put_in_place(self, kept_sample: KeptSample) -> Extraction | None:
        """Move a sample's early clip into the export, and write its caption. Return None if it has no intact early clip.

        Raises:
            UnfitError: If the clip contains another person's voice, and the export does not allow that.
        """
        try:
            sample_meta = kept_sample.load_field(self.root, "meta.json")
        except DamageError, OSError:
            return None  # A worker will hit the same error, and record it as the clip's outcome.

        # An early clip is named after the sample's metadata, the export's options, and the checksum that the source had when
        # it was curated.
        path = self.early_clip_path(
            sample_meta, kept_sample.curated_source.checksum if kept_sample.curated_source else None
        )
        if (early_clip := StoredEarlyClip.find(path)) is None:
            return None

        # Use the longer span around the sample if the sample is too short for the clip. An export with early clips
        # has no voice references.
        meta = long_enough(sample_meta, self.target.fps, self.lengths[-1])
        kept_sample = judge_voices(kept_sample, meta)
        kept_sample = with_speech(kept_sample, self.target, meta, sample_meta["pts_s"][0], early_clip.frames)
        prompted_clip = with_prompt(
            kept_sample, self.target, get_audio_start_s(meta), early_clip.frames, has_voice=False
        )
        if (checksums := early_clip.place_all_files(lambda part: self.output_path(part, kept_sample))) is None:
            return None
        write_caption(self.out, self.target, prompted_clip, {})
        self.taken.append(path)

        # The arguments are the clip, no failure, no reason to leave it out, its size, checksums and length, no origins
        # of references, the caption from which the prompt was built, and the audio's shift.
        return Extraction(
            prompted_clip,
            None,
            None,
            get_stored_crop(meta).size,
            checksums,
            early_clip.frames,
            {},
            kept_sample.caption,
            meta.get("audio_moved_ms", 0),
        )
