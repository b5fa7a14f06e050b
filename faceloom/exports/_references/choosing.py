"""Chooses the samples that a clip's reference image and voice are to come from.

The choice depends on the dataset and the export's options alone, and not on what has been cut. Its cost for one clip does not
grow with the number of samples that the person has.
"""

from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from faceloom._arrow.codes import factorize
from faceloom.curation._audio.roles import LISTENING_COLUMN, OVERLAP_COLUMN, SPEAKER_MEASURE
from faceloom.curation._pipeline import judged
from faceloom.curation.config import CurationConfig
from faceloom.exports._choosing.audio_rules import judge_audio
from faceloom.exports._references.origins import (
    ClipReferenceCandidates,
    ReferenceCandidate,
    ReferenceProximity,
    hash_to_index,
)
from faceloom.exports._references.places import PEOPLE_COLUMNS, Int64Array, SampleGroupIds, compute_group_ids
from faceloom.exports._references.samples import ChosenClipsByPart, is_chosen, iter_kept_samples, read_licences
from faceloom.exports.targets import Target
from faceloom.managing._measured import read_measure_rows
from faceloom.managing._music import MAX_REFERENCE_MUSIC_SCORE, find_music
from faceloom.shards._contents.clips import ClipTable
from faceloom.shards._contents.table import SampleTable
from faceloom.shards._side_tables.people import read_people
from faceloom.shards._side_tables.worse_copies import read_copies

VIDEOS = 3
"""The clips of one person in one video draw on so many other videos. Opening one reads all of it, so it must serve many."""
_DRAWS = 3
"""The best of so many samples is tried first. More would give most clips the same few."""
_SPEAKING_COLUMN = "speaker_speaking_s"
_LEAST_SPEAKING_S = 2.0
_SPEAKER_COLUMNS = _SPEAKING_COLUMN, LISTENING_COLUMN, OVERLAP_COLUMN
_LARGE_PX = 256  # a larger face is no better
_TEXTS = (*judged.COLUMNS, "track", "licence")
_STATISTICS = ("face_height_px", "yaw_p95_deg", "occluded_share", "sharpness")
_COLUMNS = pa.schema(dict.fromkeys(_TEXTS, pa.string()) | dict.fromkeys(_STATISTICS, pa.float64()))


class ReferenceChooser:
    """For an export of ``dataset`` for ``target``, which may have only the ``chosen`` clips of each of its ``parts``.

    Raises :class:`UserError` if a table cannot be read.
    """

    def __init__(
        self, dataset: Path, parts: int, config: CurationConfig, target: Target, chosen: ChosenClipsByPart
    ) -> None:
        tables = list(iter_kept_samples(dataset, parts, _COLUMNS))
        self._starts = np.cumsum([0, *map(len, tables)])
        self._finder = judged.SourceFinder(dataset, config)
        self._samples = samples = self._finder.moves.update_paths(pa.concat_tables(tables)).combine_chunks()
        places = compute_group_ids(samples, read_people(dataset, PEOPLE_COLUMNS), read_copies(dataset))
        if target._revision > 1:  # a clip states only its own licence, so a person counts as another under each
            places = replace(places, person=places.person + len(samples) * factorize(read_licences(samples)))
        self._places = places
        self._usable = is_chosen(samples, chosen, SampleTable(dataset).read_left_out()["clip_id"])
        elsewhere = "reference" in target.parts and not target.pose_on_reference
        self._images = _Pool.from_groups(places, self._usable & elsewhere, _looks(samples))
        speech_s = np.zeros(len(samples))
        heard = ["clip_id", *_SPEAKER_COLUMNS, *config.sound.statistics]
        for part, ledger in (
            enumerate(ClipTable(dataset, range(parts)).iter_samples(heard)) if "voice" in target.parts else ()
        ):
            clean = _clean_speech_s(dataset, part, ledger, config)
            speech_s[self._rows(part)] = [clean.get(sample, 0) for sample in tables[part]["clip_id"].to_pylist()]
        self._voices = _Pool.from_groups(places, self._usable & (speech_s >= _LEAST_SPEAKING_S), speech_s)
        self._whole_windows = not config.window.longer_s

    def list_barred_samples(self, part: int) -> frozenset[str]:
        """The samples of ``part`` that the export must not show."""
        return frozenset(self._id(row) for row in self._rows(part) if not self._usable[row])

    def choose_candidates(self, part: int) -> dict[str, ClipReferenceCandidates]:
        """Those of each sample of ``part``."""
        return {self._id(row): self._choose_for_row(row) for row in self._rows(part)}

    def _rows(self, part: int) -> range:
        return range(*self._starts[part : part + 2])

    def _id(self, row: int) -> str:
        return str(self._samples["clip_id"][row].as_py())

    def _choose_for_row(self, row: int) -> ClipReferenceCandidates:
        places = self._places
        sample = self._id(row)
        own = places.person[row], places.video[row], places.shot[row]
        images = [each for each in self._images.draw(sample, *own) if each[1] != "the same shot"]
        # In a copy, nothing says which audio is the clip's own.
        voices = [
            (other, place)
            for other, place in self._voices.draw(sample, *own)
            if other != row and (place == "another video" or places.source[other] == places.source[row])
        ]
        named = [tuple(self._make_candidate(*each) for each in kind) for kind in (images, voices)]
        return ClipReferenceCandidates(named[0], named[1], self._whole_windows)

    def _make_candidate(self, row: int, place: ReferenceProximity) -> ReferenceCandidate:
        cells = {name: self._samples[name][row].as_py() for name in judged.COLUMNS}
        part = int(np.searchsorted(self._starts, row, "right")) - 1
        return ReferenceCandidate(cells["clip_id"], part, self._finder.describe(cells, part), place)


@dataclass(frozen=True)
class _Pool:
    """Some ``rows``, sorted by their ``keys``: person, video and shot. So whatever shares these is a range."""

    rows: Int64Array
    keys: tuple[Int64Array, Int64Array, Int64Array]
    merit: NDArray[np.float64]

    @classmethod
    def from_groups(cls, places: SampleGroupIds, wanted: NDArray[np.bool_], merit: NDArray[np.float64]) -> "_Pool":
        rows = np.flatnonzero(wanted)
        rows = rows[np.lexsort((places.shot[rows], _mixed(places.video[rows]), places.person[rows]))]
        return cls(rows, (places.person[rows], _mixed(places.video[rows]), places.shot[rows]), merit)

    def draw(
        self, sample: str, person: np.int64, video: np.int64, shot: np.int64
    ) -> Iterator[tuple[int, ReferenceProximity]]:
        """A few rows of the person from each place, the farthest place first."""
        of_person = self._narrow_range(range(len(self.rows)), 0, person)
        of_video = self._narrow_range(of_person, 1, _mixed(video))
        of_shot = self._narrow_range(of_video, 2, shot)
        others: list[range] = []  # the videos that follow the clip's own, in a ring
        at = of_video.stop
        left = len(of_person) - len(of_video)
        while left and len(others) < VIDEOS:
            others.append(
                self._narrow_range(of_person, 1, self.keys[1][at if at < of_person.stop else of_person.start])
            )
            at = others[-1].stop
            left = left - len(others[-1])
        first = hash_to_index(sample, "video", len(others)) if others else 0
        for other in others[first:] + others[:first]:
            yield from ((row, "another video") for row in self._some(sample, other, range(other.start, other.start)))
        yield from ((row, "another shot") for row in self._some(sample, of_video, of_shot))
        yield from ((row, "the same shot") for row in self._some(sample, of_shot, range(of_shot.start, of_shot.start)))

    def _narrow_range(self, span: range, level: int, key: Int64Array | np.int64) -> range:
        keys = self.keys[level][span.start : span.stop]
        return range(span.start + int(keys.searchsorted(key)), span.start + int(keys.searchsorted(key, "right")))

    def _some(self, sample: str, span: range, hole: range) -> list[int]:
        """Up to :data:`_DRAWS` rows of ``span`` that are not in ``hole``."""
        if not (count := len(span) - len(hole)):
            return []

        def row(number: int) -> int:
            at = span.start + number % count
            return int(self.rows[at + len(hole) * (at >= hole.start)])

        numbers = [hash_to_index(sample, str(draw), count) for draw in range(_DRAWS)]
        best = sorted(map(row, numbers), key=lambda each: -self.merit[each])
        return list(dict.fromkeys(best + [row(numbers[0] + step) for step in range(1, _DRAWS)]))[:_DRAWS]


def _mixed(videos: Int64Array | np.int64) -> Int64Array:
    """Other numbers for them, in another order: files whose names follow each other often show one occasion."""
    return np.asarray(videos * 2654435761 % 2**32)


def _looks(samples: pa.Table) -> NDArray[np.float64]:
    """How well each shows its face: large, from the front, uncovered and sharp. What was not measured counts for none."""
    height_px, yaw_deg, covered, sharpness = (pc.fill_null(samples[name], 0.0).to_numpy() for name in _STATISTICS)
    size = np.clip(height_px, 1, _LARGE_PX)
    return np.asarray(size * np.cos(np.radians(yaw_deg)) ** 2 * (1 - covered) * np.log(2 + sharpness))


def _clean_speech_s(dataset: Path, part: int, ledger: pa.Table, config: CurationConfig) -> dict[str, float]:
    """How long the person speaks in each sample of ``part`` that has their voice, no other at any moment, and no music."""
    unfit = {*judge_audio(ledger, config), *find_music(dataset, part, MAX_REFERENCE_MUSIC_SCORE)}
    in_ledger = _SPEAKING_COLUMN in ledger.column_names
    return {
        row["clip_id"]: row[_SPEAKING_COLUMN] or 0
        for row in (
            ledger.to_pylist() if in_ledger else read_measure_rows(dataset, part, SPEAKER_MEASURE, _SPEAKER_COLUMNS)
        )
        if not (row[LISTENING_COLUMN] or row[OVERLAP_COLUMN] or row["clip_id"] in unfit)
    }
