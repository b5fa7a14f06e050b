"""Work out which videos the user means by ``--source NAME``, and refuse a name that may mean several.

The name may be a source's key, its former or present path, the end of that path, or an archive or folder of frames.
"""

import os
import re
from functools import cached_property
from pathlib import Path

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.arrow.changed_columns import with_columns
from faceloom.errors import UserError
from faceloom.storage.archives.names import split_member_path
from faceloom.takedown.rows import mask_equal, qualify_names

PATH_COLUMNS = ("path", "path_now")
"""The columns with a source's path when it was processed, and with its path today."""
_FIRST_FILE_SUFFIX = re.compile(r"~1(?=(\.[^./]*)?$)")
"""Matches the ``~1`` by which a user means the first of several files that have had one name.

``talks/a~1.mp4`` is not a path, but means the source with the key ``talks/a.mp4``. The next file of that name has the
key ``a~2.mp4``.
"""


class SourceNameResolver:
    """Finds the ledger rows that the names passed to ``--source`` mean.

    Args:
        ledger: The rows of all datasets, as ``read_ledger`` returns them.

    Attributes:
        archives: The paths of the archives and folders of frames that the names have matched so far.
    """

    def __init__(self, ledger: pa.Table) -> None:
        self._ledger = ledger
        self.archives: set[str] = set()

    def resolve(self, name: str, rows: npt.NDArray[np.bool_]) -> npt.NDArray[np.bool_]:
        """Return a mask of the rows that the user means by ``--source name``.

        If no row has exactly this key or path, the name may have the suffix ``~1``, name an archive or a folder of
        frames, or be the present path of a file or the end of that path.

        Args:
            rows: A mask of the rows that have exactly this key or path.

        Raises:
            UserError: If the name may mean several different videos.
        """
        ledger = self._ledger
        sources = qualify_names(self._ledger, "source_key")
        if not rows.any() and (is_first_file := mask_equal(sources, _FIRST_FILE_SUFFIX.sub("", name))).any():
            return is_first_file
        if not rows.any() and (is_inside := self._match_container(name)).any():
            return is_inside

        # Look the name up among the paths that the files have today.
        is_at_path = mask_equal(ledger["path_now"], str(Path(name).absolute())) | mask_equal(
            ledger["path_now"], os.path.realpath(name)
        )
        path_has_name = pc.ends_with(ledger["path_now"], f"/{name}").fill_null(False).to_numpy()
        slashed_keys = pc.binary_join_element_wise("/", ledger["source_key"], "")
        only_path_has_name = path_has_name & ~pc.ends_with(slashed_keys, f"/{name}").fill_null(False).to_numpy()
        if (
            not rows.any()
            and only_path_has_name.any()
            and len(paths := ledger["path_now"].filter(path_has_name).unique()) > 1
        ):
            raise UserError(f"--source {name} matches both {paths[0]} and {paths[1]}; pass the full path")

        # After `a.mp4` was renamed to `old.mp4`, and `b.mp4` to `a.mp4`, the name `a.mp4` is the key of one video and the
        # path of another, its rival. Refuse to guess. A rival is a file whose present path is the name. Unless the name
        # is an exact ``DATASET/KEY``, a renamed file whose present path only ends with the name is a rival too.
        is_rival = (
            is_at_path if mask_equal(sources, name).any() else is_at_path | (only_path_has_name & self._is_renamed)
        )
        rows = rows if rows.any() else np.asarray(only_path_has_name | is_at_path, bool)
        candidate_rows = with_columns(ledger, name=sources).filter((rows | is_rival) & ~ledger["replaced"].to_numpy())
        if len(choices := _list_unambiguous_names(candidate_rows)) > 1:
            raise UserError(
                f"--source {name} has been the name of several videos; pass one or more of {', '.join(choices)}"
            )
        return rows

    @cached_property
    def _is_renamed(self) -> npt.NDArray[np.bool_]:
        """A mask of the rows whose present file name differs from the one in their source key."""
        file_names = (
            pc.replace_substring_regex(self._ledger[column], "(?s)^.*/", "") for column in ("source_key", "path_now")
        )
        return np.asarray(pc.not_equal(*file_names).fill_null(False), bool)

    def _match_container(self, name: str) -> npt.NDArray[np.bool_]:
        """Return a mask of the rows from the archive or folder of frames whose path is ``name``, or else ends with it.

        The matching paths are added to :attr:`archives`. Raise :class:`UserError` if the name is ambiguous.
        """
        name = name.rstrip("!/")  # The path of a file in an archive is `ARCHIVE!/name`.
        container_columns = self._container_paths
        known_paths = {path for column in container_columns for path in column.unique().drop_null().to_pylist()}
        matching_paths = known_paths & {name, str(Path(name).absolute()), os.path.realpath(name)}
        matching_paths = matching_paths or {path for path in known_paths if path.endswith(f"/{name}")}
        is_inside = np.logical_or(
            *(pc.is_in(column, pa.array(matching_paths, pa.string())) for column in container_columns)
        )
        if len(matching_paths) > 1 and len(present_paths := container_columns[-1].filter(is_inside).unique()) > 1:
            raise UserError(
                f"--source {name} matches both {present_paths[0]} and {present_paths[1]}; pass the full path"
            )
        self.archives |= matching_paths
        return np.asarray(is_inside, bool)

    @cached_property
    def _container_paths(self) -> list[pa.Array]:
        """Two arrays with each row's archive or folder of frames, or null: when the entry was processed, and today."""
        encoded_columns = (self._ledger[name].combine_chunks().dictionary_encode() for name in PATH_COLUMNS)
        return [
            pa.array(map(_find_container, column.dictionary.to_pylist()), pa.string()).take(column.indices)
            for column in encoded_columns
        ]


def _list_unambiguous_names(rows: pa.Table) -> list[str]:
    """Return a name for each different video in ``rows`` that the user can pass to ``--source`` to mean no other.

    A source's ``name`` gets the suffix ``~1`` if the path of another video now ends with it. Each name is listed once,
    although the rows may come from several datasets, which can have different versions of the video under it.
    """
    row_by_checksum = {
        row["file_checksum"]: row for row in rows.select(["file_checksum", "name", "path_now"]).drop_null().to_pylist()
    }
    path_by_name = {row["name"]: row["path_now"] for row in row_by_checksum.values()}
    names = []
    for name in sorted(path_by_name):
        is_shadowed = any(path.endswith(f"/{name}") for other_name, path in path_by_name.items() if other_name != name)
        suffix = Path(name).suffix
        names.append(f"{name.removesuffix(suffix)}~1{suffix}" if is_shadowed else name)
    return names


def _find_container(path: str) -> str | None:
    """Return the path of the archive or folder of frames that holds the source at ``path``, or None if there is none."""
    if member := split_member_path(path):
        return member[0]

    # A video that consists of numbered frames has a path such as ``folder/frame_{n}.png@25fps``.
    folder, _, name = path.rpartition("/")
    return folder if "{n}" in name else None
