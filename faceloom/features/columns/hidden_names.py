"""Refuse a user's list if the name of one of the dataset's videos would go unnoticed, because it shares its line.

In a list of source and driving videos, the second name would be taken for a label. And a line of several names is not
the name of any video, so ``--skip-unknown`` would skip it. Either way, a test video would be trained on.
"""

import re
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple, cast

import pyarrow as pa

from faceloom.features.columns.rows import BARE
from faceloom.ingest.joins.entries import UnmatchedRow, UserTableRow
from faceloom.ingest.joins.lookup import NUMBER_LOOSENESS, EntryMatch
from faceloom.ingest.joins.resolve import look_up_names
from faceloom.ingest.names import has_mixed_case, parse_youtube_id, strip_name, strip_video_suffix
from faceloom.storage.file_kinds import VIDEO_SUFFIXES
from faceloom.tables.tables import BadCell

_FILE_NAME_END_PATTERN = re.compile(
    rf"(?:{'|'.join(map(re.escape, sorted(VIDEO_SUFFIXES)))})(?![a-z0-9])|\.mp4", re.IGNORECASE
)
"""Matches a video's extension. A name may follow it directly if a list without a final line break was joined to another."""
_SEPARATOR_PATTERN = re.compile(r"[,;|]")
_PUNCTUATION = " ,;|\"'()"


class _Suspect(NamedTuple):
    """A text in a line of the list, with the ways of reading it. It hides videos if all names of one reading match."""

    line: int
    heading: str
    text: str
    readings: list[list[str]]


def refuse_videos_in_labels(path: Path, entries: Sequence[UserTableRow], ledger: pa.Table) -> None:
    """Raise :class:`BadCell` if a label in a labelled list is or contains the name of one of the ledger's videos.

    Such a list has a name and a label on each line. An entry has the name in ``names[BARE]``, and its ``value`` is
    ``("true", label)``.
    """
    suspects: dict[str, _Suspect] = {}
    for entry in entries:
        label = cast(tuple[str, str], entry.value)[1]

        # After a file name, a number is a class, even in a corpus whose videos are called 0.mp4 and 1.mp4.
        has_suffix = strip_video_suffix(entry.names[BARE]) != entry.names[BARE]
        if label and label not in suspects and not (label.isdigit() and has_suffix):
            readings = [[label], *_iter_readings(label)]
            readings += ([word] for word in label.split() if strip_video_suffix(word) != word)
            suspects[label] = _Suspect(entry.line, "label", label, readings)
    _refuse_first(path, list(suspects.values()), ledger, "; if it is a label, add a header line such as: video,label")


def refuse_videos_in_unknown_names(path: Path, misses: Sequence[UnmatchedRow], ledger: pa.Table) -> None:
    """Raise :class:`BadCell` if a name that matches nothing contains the name of one of the ledger's videos."""
    suspects = [_Suspect(miss.line, miss.heading, miss.name, [*_iter_readings(miss.name)]) for miss in misses]
    _refuse_first(path, suspects, ledger, "")


def _iter_readings(text: str) -> Iterator[list[str]]:
    """Yield the *readings* of a text that may hold several names. Each is a list of names that the text may contain.

    For ``a.mp4 b.mp4``, the readings are ``["a.mp4"]`` and ``["b.mp4"]``. For ``a b``, the only one is ``["a", "b"]``,
    so both words must name videos.
    """
    candidates = re.split("[\t\ufeff]", _FILE_NAME_END_PATTERN.sub("\\g<0>\t", text))
    for candidate in filter(None, (strip_name(candidate).strip(_PUNCTUATION) for candidate in candidates)):
        if candidate != text:
            yield [candidate]

        # A file's name may have commas and spaces, so split further only what has no extension. One word of a title
        # may be the name of a video by chance, unless it is a YouTube id.
        if strip_video_suffix(candidate) == candidate:
            if len(cells := _SEPARATOR_PATTERN.split(candidate)) > 1:
                yield from ([cell.strip()] for cell in cells if cell.strip())
            if len(words := candidate.split()) > 1:
                yield words
                yield from ([word] for word in words if parse_youtube_id(word) and has_mixed_case(word))


def _refuse_first(path: Path, suspects: Sequence[_Suspect], ledger: pa.Table, advice: str) -> None:
    """Raise :class:`BadCell` for the first suspect that hides a video, with further advice at the end of the message.

    A name counts as known if it matches footage in the ledger, or is ambiguous there. A number that matches only with
    leading zeros added (``NUMBER_LOOSENESS``) does not count.
    """
    if not (names := list({name for suspect in suspects for reading in suspect.readings for name in reading})):
        return
    known_names = {
        name
        for name, result in zip(names, look_up_names(names, ledger), strict=True)
        if (result.looseness != NUMBER_LOOSENESS if isinstance(result, EntryMatch) else result.is_ambiguous)
    }
    for suspect in suspects:
        for reading in filter(known_names.issuperset, suspect.readings):
            reason = f"names the video {reading[0]!r}, which would not be marked; put each name on a line of its own"
            raise BadCell(path, suspect.line, suspect.heading, suspect.text, reason + advice)
