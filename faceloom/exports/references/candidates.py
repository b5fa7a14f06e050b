"""Choose the samples from which an exported clip's reference image and voice reference may be taken.

Each clip gets a short list of candidates that show the same person. Samples from other videos come first, and then
those from other shots of the same video. A voice may also come from the same shot.

The choice depends only on the dataset and the export's options, and not on what has been extracted so far. Its cost per clip
does not grow with the number of samples that the person has.

A *source* is one file, while a *video* also includes the other files with the same footage. Each sample has a number
for its person, video, shot and source, in ``SampleGroupIds``. A sample is *left out* if it was dropped in review, was
replaced, shows a person who was not chosen, or is a worse copy of another. It then provides no reference.
"""

from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from faceloom.array_types import Ints
from faceloom.arrow.codes import factorize
from faceloom.curation.audio.roles import LISTENING_COLUMN, OVERLAP_COLUMN, SPEAKER_MEASURE
from faceloom.curation.audio.stored_music import MAX_REFERENCE_MUSIC_SCORE, find_music
from faceloom.curation.config import CurationConfig
from faceloom.curation.pipeline import curated_source
from faceloom.exports.reference_origins import (
    ClipReferenceCandidates,
    ReferenceCandidate,
    ReferenceProximity,
    hash_to_index,
)
from faceloom.exports.references.places import PEOPLE_COLUMNS, SampleGroupIds, compute_group_ids
from faceloom.exports.references.samples import ChosenClipsByBlock, is_chosen, iter_kept_samples, read_licences
from faceloom.exports.selection.audio_rules import judge_audio
from faceloom.exports.split import ExportSplit
from faceloom.exports.targets.target import Target
from faceloom.shards.contents.ledger_table import LedgerTable
from faceloom.shards.contents.measure_rows import read_measure_rows
from faceloom.shards.side_tables.people import read_people
from faceloom.shards.side_tables.worse_copies import read_copies
from faceloom.splits.held_out_groups import HELD_OUT_SIDE, NO_SIDE
from faceloom.usable.samples import find_usable_samples

VIDEOS = 3
"""The number of other videos from which the clips of one person in one video take references.

It is small, because opening a video reads the whole file, so each one must serve many clips.
"""
_NUM_DRAWS = 3
"""The number of samples that are drawn from a group, of which the best is tried first. More would give most clips the
same few.
"""
_SPEAKING_COLUMN = "speaker_speaking_s"
_MIN_SPEAKING_S = 2.0
"""How long the person must speak in a sample for it to provide a voice reference."""
_SPEAKER_COLUMNS = _SPEAKING_COLUMN, LISTENING_COLUMN, OVERLAP_COLUMN
_LARGE_FACE_PX = 256
"""A face that is taller than this does not make a better reference image."""
_TEXT_COLUMNS = (*curated_source.COLUMNS, "track", "licence")
_QUALITY_COLUMNS = ("face_height_px", "yaw_p95_deg", "occluded_share", "sharpness")
_COLUMNS = pa.schema(dict.fromkeys(_TEXT_COLUMNS, pa.string()) | dict.fromkeys(_QUALITY_COLUMNS, pa.float64()))


class ReferenceChooser:
    """Chooses the reference candidates for all clips of an export.

    Args:
        num_blocks: The number of blocks in the dataset.
        target: The trainer and model of the export.
        chosen: The ids of each block's clips that the export may contain, or None for all. Other samples provide no
            references.
        split: The side of each sample, if people are held out. A reference comes from the side of its clip.

    Raises:
        UserError: If one of the dataset's tables cannot be read.
    """

    def __init__(
        self,
        dataset: Path,
        num_blocks: int,
        config: CurationConfig,
        target: Target,
        chosen: ChosenClipsByBlock,
        split: ExportSplit | None = None,
    ) -> None:
        tables = list(iter_kept_samples(dataset, num_blocks, _COLUMNS))
        self._block_starts = np.cumsum([0, *map(len, tables)])

        # The finder turns ledger rows into sources that can be opened. `moves` gives the present paths of sources that
        # have been moved.
        self._finder = curated_source.SourceFinder(dataset, config)
        self._samples = samples = self._finder.moves.update_paths(pa.concat_tables(tables)).combine_chunks()

        group_ids = compute_group_ids(samples, read_people(dataset, PEOPLE_COLUMNS), read_copies(dataset))

        # An export states only the licence of a clip's own source, so its references must have the same licence. To
        # ensure that, a person counts as a different person under each licence.
        group_ids = replace(group_ids, person=group_ids.person + len(samples) * factorize(read_licences(samples)))
        (usable,) = find_usable_samples([dataset], work="update")
        self._is_usable = is_chosen(samples, chosen, usable.left_out["clip_id"])

        # If videos of one person are held out, that person counts as a different person on each side.
        if split is not None:
            sides = split.look_up(samples["clip_id"])
            group_ids = replace(group_ids, person=2 * group_ids.person + (sides == HELD_OUT_SIDE))
            self._is_usable &= sides != NO_SIDE
        self._group_ids = group_ids

        # The pool stays empty if the model needs no reference image, or lays the pose video over it, which needs an
        # image from the clip's own shot.
        allows_other_shots = "reference" in target.parts and not target.pose_on_reference
        self._image_pool = _CandidatePool.from_groups(
            group_ids, self._is_usable & allows_other_shots, _score_face_quality(samples)
        )

        speech_s = np.zeros(len(samples))
        audio_columns = ["clip_id", *_SPEAKER_COLUMNS, *config.sound.statistics]
        for block, ledger in (
            enumerate(LedgerTable(dataset, range(num_blocks)).iter_samples(audio_columns))
            if "voice" in target.parts
            else ()
        ):
            speech_s_by_id = _read_clean_speech_s(dataset, block, ledger, config)
            speech_s[self._get_block_rows(block)] = [
                speech_s_by_id.get(sample_id, 0) for sample_id in tables[block]["clip_id"].to_pylist()
            ]
        self._voice_pool = _CandidatePool.from_groups(
            group_ids, self._is_usable & (speech_s >= _MIN_SPEAKING_S), speech_s
        )

        # A voice may use the `longer` span in a sample's metadata only if the sample's measurements cover that span.
        # With `window.longer_s` they do not, because the span was searched for around the measured sample.
        self._whole_windows = not config.window.longer_s

    def list_barred_samples(self, block: int) -> frozenset[str]:
        """Return the ids of a block's samples that the export must not show, because they are left out or were not chosen."""
        return frozenset(self._get_sample_id(row) for row in self._get_block_rows(block) if not self._is_usable[row])

    def choose_candidates(self, block: int) -> dict[str, ClipReferenceCandidates]:
        """Return the reference candidates for each sample of a block, keyed by the sample's id."""
        return {self._get_sample_id(row): self._choose_for_row(row) for row in self._get_block_rows(block)}

    def _get_block_rows(self, block: int) -> range:
        """Return the range of a block's rows in the table of all samples."""
        return range(*self._block_starts[block : block + 2])

    def _get_sample_id(self, row: int) -> str:
        """Return the id of the sample in this row."""
        return str(self._samples["clip_id"][row].as_py())

    def _choose_for_row(self, row: int) -> ClipReferenceCandidates:
        """Return the image and voice candidates for the sample in this row."""
        group_ids = self._group_ids
        sample_id = self._get_sample_id(row)
        person = group_ids.person[row]
        video = group_ids.video[row]
        shot = group_ids.shot[row]

        # An image from the clip's own shot is no candidate, because the extractor falls back to that by itself.
        images = [
            drawn_row
            for drawn_row in self._image_pool.draw(sample_id, person, video, shot)
            if drawn_row[1] != "the same shot"
        ]
        # A voice must not overlap the clip's own audio. That can be checked within one file, but not for another file
        # with the same footage, whose times may differ. So skip such files.
        voices = [
            (other_row, proximity)
            for other_row, proximity in self._voice_pool.draw(sample_id, person, video, shot)
            if other_row != row
            and (proximity == "another video" or group_ids.source[other_row] == group_ids.source[row])
        ]
        candidates = [
            tuple(self._make_candidate(*drawn_row) for drawn_row in drawn_rows) for drawn_rows in (images, voices)
        ]
        return ClipReferenceCandidates(candidates[0], candidates[1], self._whole_windows)

    def _make_candidate(self, row: int, proximity: ReferenceProximity) -> ReferenceCandidate:
        """Describe the sample in this row as a candidate, with its block and its source."""
        cells = {name: self._samples[name][row].as_py() for name in curated_source.COLUMNS}
        block = int(np.searchsorted(self._block_starts, row, "right")) - 1
        return ReferenceCandidate(cells["clip_id"], block, self._finder.describe(cells, block), proximity)


@dataclass(frozen=True)
class _CandidatePool:
    """The samples that can provide one kind of reference, sorted so that each person, video and shot is a contiguous
    range.

    Attributes:
        rows: The samples' rows in the table of all samples, in sorted order.
        keys: The person, the scrambled video number and the shot of each entry of ``rows``.
        merit: How good a reference each sample is, indexed by its row in the table of all samples. Higher is better.
    """

    rows: Ints
    keys: tuple[Ints, Ints, Ints]
    merit: NDArray[np.float64]

    @classmethod
    def from_groups(
        cls, group_ids: SampleGroupIds, is_eligible: NDArray[np.bool_], merit: NDArray[np.float64]
    ) -> "_CandidatePool":
        """Create a pool of the samples for which the mask ``is_eligible`` is true."""
        rows = np.flatnonzero(is_eligible)
        rows = rows[
            np.lexsort((group_ids.shot[rows], _scramble_video_ids(group_ids.video[rows]), group_ids.person[rows]))
        ]
        return cls(
            rows, (group_ids.person[rows], _scramble_video_ids(group_ids.video[rows]), group_ids.shot[rows]), merit
        )

    def draw(
        self, sample: str, person: np.int64, video: np.int64, shot: np.int64
    ) -> Iterator[tuple[int, ReferenceProximity]]:
        """Yield a few rows of the same person, each with its proximity: first from other videos, then other shots, then
        the same shot.

        Args:
            sample: The id of the clip that needs a reference, which seeds the draws.
        """
        person_span = self._narrow_range(range(len(self.rows)), 0, person)
        video_span = self._narrow_range(person_span, 1, _scramble_video_ids(video))
        shot_span = self._narrow_range(video_span, 2, shot)

        # Take the person's videos that follow the clip's own, wrapping around at the end.
        other_video_spans: list[range] = []
        position = video_span.stop
        num_remaining = len(person_span) - len(video_span)
        while num_remaining and len(other_video_spans) < VIDEOS:
            other_video_spans.append(
                self._narrow_range(
                    person_span, 1, self.keys[1][position if position < person_span.stop else person_span.start]
                )
            )
            position = other_video_spans[-1].stop
            num_remaining = num_remaining - len(other_video_spans[-1])

        # The clip's id chooses which of these videos comes first, which spreads the references over them. An empty
        # range excludes nothing.
        first_video = hash_to_index(sample, "video", len(other_video_spans)) if other_video_spans else 0
        for other_span in other_video_spans[first_video:] + other_video_spans[:first_video]:
            yield from (
                (row, "another video")
                for row in self._draw_rows(sample, other_span, range(other_span.start, other_span.start))
            )
        yield from ((row, "another shot") for row in self._draw_rows(sample, video_span, shot_span))
        yield from (
            (row, "the same shot")
            for row in self._draw_rows(sample, shot_span, range(shot_span.start, shot_span.start))
        )

    def _narrow_range(self, span: range, level: int, key: Ints | np.int64) -> range:
        """Return the positions within ``span`` that have this key. ``level`` is 0 for the person, 1 for the video and 2
        for the shot.
        """
        keys = self.keys[level][span.start : span.stop]
        return range(span.start + int(keys.searchsorted(key)), span.start + int(keys.searchsorted(key, "right")))

    def _draw_rows(self, sample_id: str, span: range, excluded_span: range) -> list[int]:
        """Draw up to :data:`_NUM_DRAWS` distinct rows from the positions in ``span`` that are outside ``excluded_span``.

        The drawn rows are ordered best first. If draws coincide, the rows that follow the first draw fill up the list.
        """
        if not (num_choices := len(span) - len(excluded_span)):
            return []

        def get_row(number: int) -> int:
            position = span.start + number % num_choices
            return int(self.rows[position + len(excluded_span) * (position >= excluded_span.start)])

        draws = [hash_to_index(sample_id, str(draw), num_choices) for draw in range(_NUM_DRAWS)]
        best_first = sorted(map(get_row, draws), key=lambda drawn_row: -self.merit[drawn_row])
        return list(dict.fromkeys(best_first + [get_row(draws[0] + step) for step in range(1, _NUM_DRAWS)]))[
            :_NUM_DRAWS
        ]


def _scramble_video_ids(videos: Ints | np.int64) -> Ints:
    """Map video numbers to other numbers in a scrambled order, because files with consecutive names often show the same
    occasion.
    """
    # This is Knuth's multiplicative hash. The factor is odd, so distinct numbers stay distinct.
    return np.asarray(videos * 2654435761 % 2**32)


def _score_face_quality(samples: pa.Table) -> NDArray[np.float64]:
    """Score how well each sample shows its face: large, frontal, uncovered and sharp. A statistic that was not measured
    counts as 0.
    """
    height_px, yaw_deg, occluded_fraction, sharpness = (
        pc.fill_null(samples[name], 0.0).to_numpy() for name in _QUALITY_COLUMNS
    )
    clipped_height_px = np.clip(height_px, 1, _LARGE_FACE_PX)
    return np.asarray(
        clipped_height_px * np.cos(np.radians(yaw_deg)) ** 2 * (1 - occluded_fraction) * np.log(2 + sharpness)
    )


def _read_clean_speech_s(dataset: Path, block: int, ledger: pa.Table, config: CurationConfig) -> dict[str, float]:
    """Return how many seconds the person speaks in each of a block's samples that has clean audio, keyed by the
    sample's id.

    Audio is clean if it passes the audio rules, has no other voice at any moment, and has no music.
    """
    unfit_ids = {*judge_audio(ledger, config), *find_music(dataset, block, MAX_REFERENCE_MUSIC_SCORE)}

    # The speaker columns are in the ledger if they were measured during curation, and otherwise in the measure's own
    # table.
    is_in_ledger = _SPEAKING_COLUMN in ledger.column_names
    return {
        row["clip_id"]: row[_SPEAKING_COLUMN] or 0
        for row in (
            ledger.to_pylist() if is_in_ledger else read_measure_rows(dataset, block, SPEAKER_MEASURE, _SPEAKER_COLUMNS)
        )
        if not (row[LISTENING_COLUMN] or row[OVERLAP_COLUMN] or row["clip_id"] in unfit_ids)
    }
