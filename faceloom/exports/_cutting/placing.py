"""Plans a part, puts the clips in place that face workers have cut, and commits it. That is one task, without any source."""

from collections import Counter
from dataclasses import dataclass, replace
from pathlib import Path

import cv2

from faceloom.exports._cutting.committing import ExportPartCommitter
from faceloom.exports._cutting.precuts import StoredPrecut, remove_precuts
from faceloom.exports._cutting.reframing import ExportCrops, get_stored_crop
from faceloom.exports._cutting.timeline import UnfitError, get_sound_start_s
from faceloom.exports._states import ClipExportState
from faceloom.exports.cutting import ClipCutter, Cut, KeptClip, _judge_voices, long_enough
from faceloom.exports.plan import _ExportPartPlanner, _ExportPartRequest
from faceloom.shards.index import DamageError
from faceloom.storage._whole_files import map_parts

_WAITS = "waits to be cut from its source"


@dataclass(frozen=True)
class PrecutPlacement:
    """A committed ``part``, with the ``outcomes`` of its decided clips. Unless it ``is_whole``, others need their source."""

    part: int
    outcomes: Counter[str]
    is_whole: bool


@dataclass(frozen=True)
class PrecutPlacer:
    """Holds what is the same for all parts."""

    planner: _ExportPartPlanner
    committer: ExportPartCommitter
    shapes: ExportCrops | None
    max_repeated_share: float | None

    def place(self, asked: _ExportPartRequest) -> PrecutPlacement | None:
        """None if all of the part is left to the workers. This may be repeated. Raises ``OSError`` and :class:`UserError`."""
        clips = self.planner.plan(asked)
        taker = _PrecutTaker(self)
        cuts = map_parts(self.committer.out, lambda at: taker.take(clips[at]), range(len(clips)))
        decided = [cut for cut in cuts if cut.clip._state is not ClipExportState.WAITING]
        if len(decided) < len(cuts) and not taker.taken:
            return None
        self.committer.commit(asked.part, cuts)
        remove_precuts(taker.taken, taker._measured)  # only now, so that a repetition finds them
        outcomes = Counter("left out" if cut.unfit else "exported" for cut in decided)
        return PrecutPlacement(asked.part, outcomes, len(decided) == len(cuts))


class _PrecutTaker(ClipCutter):
    """Takes the export's own steps, so that the bytes are the same. It encodes nothing, so it needs no local files."""

    def __init__(self, placer: PrecutPlacer) -> None:
        committer = placer.committer
        threads = cv2.getNumThreads()
        how = committer.record.target, committer.record.lengths, committer.storage, placer.shapes
        super().__init__(".", ".", *how, None, placer.max_repeated_share)
        cv2.setNumThreads(threads)  # a cutter sets them, but this process may be the user's
        self._root = placer.planner.reader.dataset
        self._out = committer.out
        self.taken: list[Path] = []

    def take(self, kept: KeptClip) -> Cut:
        """A clip without an intact video waits."""
        if kept.unfit:
            return Cut(kept, unfit=kept.unfit)
        try:
            return self._put_in_place(kept) or Cut(replace(kept, _state=ClipExportState.WAITING), unfit=_WAITS)
        except UnfitError as error:
            return Cut(kept, unfit=str(error))

    def _put_in_place(self, kept: KeptClip) -> Cut | None:
        try:
            sample = self._load_field(kept, "meta.json")
        except (DamageError, OSError):
            return None  # a worker meets the same, and gives it a row
        path = self._precut_path(sample, kept._judged.checksum if kept._judged else None)
        if (precut := StoredPrecut.find(path)) is None:
            return None
        meta = long_enough(sample, self._target.fps, self._lengths[-1])
        prompted = self._with_prompt(_judge_voices(kept, meta), get_sound_start_s(meta), precut.frames, has_voice=False)
        if (written := precut.place_all_files(lambda part: self._output_path(part, kept))) is None:
            return None
        self._write_caption(prompted, {})
        self.taken.append(path)
        return Cut(prompted, None, None, get_stored_crop(meta).size, written, precut.frames, {}, kept.caption)
