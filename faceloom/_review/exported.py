"""What the export of a build holds of each sample."""

from functools import partial
from pathlib import Path

from faceloom._arrow.flags import to_numpy_mask
from faceloom._review.clips import ReviewClips
from faceloom._review.details import SampleDetailCache
from faceloom.exports._updating.recaptioning import has_caption
from faceloom.exports.outcomes import _find_fragment
from faceloom.exports.plan import ExportRecord


class ExportedClips:
    """For each sample, whether it is ``listed`` for the trainer, and its one of the export's ``rows``.

    ``unfit`` says why the export itself has left a sample out, or is null. Raises :class:`UserError` for damage.
    """

    def __init__(self, export: Path, record: ExportRecord, clips: ReviewClips) -> None:
        fates = clips.select(clips.overview.read_export_outcomes(export, record))
        self.record = record
        self.listed = to_numpy_mask(fates["listed"])
        self.unfit = fates["unfit"].combine_chunks()
        samples = clips.samples.select(["part", "clip_id"])
        twins = fates["twin"]

        def locate(row: int) -> tuple[int, str]:
            found = twins[row].as_py() or samples.slice(row, 1).to_pylist()[0]
            return found["part"], found["clip_id"]

        self.rows = SampleDetailCache(export, locate, partial(_find_fragment, export))

    def has_caption(self, row: int, caption: str) -> bool:
        """Whether the prompt of the listed sample ``row`` was made from ``caption``."""
        return bool(own := self.rows[row]) and has_caption(self.record.target, own, caption)
