"""Define the rows of a user's table, and the reasons why one is not used, as the matcher sees them."""

from collections.abc import Mapping
from typing import Literal, NamedTuple

GroupKind = Literal["dataset", "folder", "person"]
"""The kinds of *group* to which a table may assign a video. They tell videos with equal names apart."""


class GroupCell(NamedTuple):
    """A cell that names the dataset, the folder or the person of an entry."""

    kind: GroupKind
    heading: str
    text: str


class RowContext(NamedTuple):
    """What an entry says about its footage besides the name.

    Attributes:
        span_s: The start and the end within the video, or None for all of it. An open end is infinite.
    """

    groups: tuple[GroupCell, ...] = ()
    span_s: tuple[float, float] | None = None


class UserTableRow(NamedTuple):
    """One row of a user's table.

    Attributes:
        line: The line number, for messages.
        names: Maps a column heading to the name of a sample, segment or video in that column. The most reliable comes
            first.
        value: What the row says about the named footage, such as a caption.
    """

    line: int
    names: Mapping[str, str]
    value: object
    context: RowContext = RowContext()


class UnmatchedRow(NamedTuple):
    """A row of a user's table that is not used, because its name matches nothing or is ambiguous.

    Attributes:
        heading: The heading of the column that has the name.
        hint: A clause that says what the name nearly matches and what the user should do, or an empty string.
        excluded_by: If a video has the name, the kind of group in which the row differs from it.
        is_near_miss: The row may well mean a video of the dataset, so it must not be skipped as unknown.
        is_excluded_by_column: That group is stated in a column of its own, and not by the folders of the name.
    """

    line: int
    heading: str
    name: str
    hint: str = ""
    is_ambiguous: bool = False
    excluded_by: GroupKind | None = None
    is_near_miss: bool = False
    is_excluded_by_column: bool = False
