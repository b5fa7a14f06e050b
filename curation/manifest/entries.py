"""The items that a dataset adapter yields.

An adapter turns a dataset's folder into :class:`Clip` objects, each of which becomes one row of the manifest. It also
accounts for everything else that it finds, so that nothing is skipped silently. Those other items go into the report
that the user sees.
"""

from dataclasses import dataclass

from faceloom.curation.manifest.clips import Clip


@dataclass(frozen=True, slots=True)
class LeftOut:
    """A video, another file or a folder that may hold footage, or a row of an annotation file, that is left out of the
    manifest.

    Attributes:
        name: The path relative to the dataset's folder, or ``file:line``, which the subject of the row may follow.
        reason: Why it is left out. An adapter uses only a few different texts, because reports group by them.
    """

    name: str
    reason: str


@dataclass(frozen=True, slots=True)
class Ignored:
    """A number of files that, going by their names, are neither videos nor annotations.

    Attributes:
        suffix: Their suffix in lower case, or "" for none.
    """

    suffix: str
    count: int = 1


@dataclass(frozen=True, slots=True)
class Notice:
    """A message for the user about the listing as a whole, including any remedy."""

    text: str


Entry = Clip | LeftOut | Ignored | Notice
"""Anything that an adapter yields."""
