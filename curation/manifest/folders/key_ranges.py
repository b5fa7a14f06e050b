"""List a folder on S3, in parallel on a cluster if the folder is large.

S3 returns keys in sorted pages, and a request can start after any key. The driver reads the first pages and splits the
remaining keys into ranges. A task then reads some pages of each range, and splits what is left of it again.

Each range must end at exactly the key after which the next one begins. A storage that orders its keys differently, or
that ignores the start key, fails this check and so cannot lose a file. The driver then lists it page by page.
"""

import math
from array import array
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import chain, islice, pairwise
from os.path import commonprefix
from typing import Any

from faceloom.runtime.tasks import is_connected, map_tasks
from faceloom.storage import transfers
from faceloom.storage.location import location

_PAGE_KEYS = 1000
"""How many keys are requested per page."""
_PAGES = 16
"""How many pages the driver, and then each task, reads before it splits the remaining keys into ranges."""
_MAX_RANGES_PER_SPLIT = 256
_KeyRange = tuple[str, str | None]
"""A range ``(after, last)`` of relative names. ``after`` is excluded and ``last`` is included. None is the folder's end."""


@dataclass
class S3ListingPage:
    """One page of an S3 listing, or several consecutive pages joined together.

    Attributes:
        names: The paths of the files, relative to the listed folder.
        stamps: The size and the version of each file, interleaved.
        folders: The names of subfolders in a flat listing. Other pages may repeat them.
        is_last: Whether the page reaches the end of the folder, or of the key range that it was read for.
    """

    names: list[str] = field(default_factory=list)
    stamps: "array[int]" = field(default_factory=lambda: array("q"))
    folders: list[str] = field(default_factory=list)
    is_last: bool = False


@dataclass(frozen=True)
class S3KeyLister:
    """Lists the files below one S3 folder.

    Attributes:
        root: The folder's URL, without a trailing slash.
        stamp: Converts S3's entry for a file to its ``(size, version)``.
        flat: List only the folder's own files and subfolders, instead of all files recursively.
    """

    root: str
    stamp: Callable[[Mapping[str, Any]], tuple[int, int]]
    flat: bool = False

    def list_pages(self, join: Callable[[], object], max_files: float = math.inf) -> Iterator[S3ListingPage]:
        """Yield pages that together hold each file once, in no particular order.

        Args:
            join: Connects to a running cluster. It is called only for a large folder.
            max_files: The listing may stop early once it has found more files than this.

        Raises:
            OSError: If the folder cannot be listed.
        """
        pages = self._read_pages()
        names = list[str]()
        for page in islice(pages, _PAGES):
            yield page
            if page.is_last:
                return
            names += page.names

        # The folder is large. If its keys arrive in order, a cluster can list the rest in ranges.
        if 0 < len(names) < max_files and _is_strictly_ascending(names):
            join()
            if is_connected() and (remaining_pages := self._list_rest(names, max_files)):
                # Pop the pages, so that each can be freed once the caller has used it.
                pages = (remaining_pages.pop() for _ in range(len(remaining_pages)))
        yield from pages

    def _list_rest(self, names: Sequence[str], max_files: float) -> list[S3ListingPage] | None:
        """List the files that follow ``names`` in cluster tasks, stopping early once more than ``max_files`` were found.

        Returns:
            The pages, or None if that failed and the driver must list the files itself.
        """
        pages = []
        try:
            ranges = self._split_remaining_keys(names, None)
            while ranges:
                results = map_tasks(self._list_range, ranges, "key range")
                ranges = []
                for result in results:
                    if result is None:
                        return None
                    pages.append(result[0])
                    ranges += result[1]
                    if (max_files := max_files - len(result[0].names)) < 0:
                        return pages
        except OSError:  # Perhaps only the driver has permission to list.
            return None
        return pages

    def _list_range(self, bounds: _KeyRange) -> tuple[S3ListingPage, list[_KeyRange]] | None:
        """List the first pages of a key range.

        Returns:
            Those pages joined into one, and the ranges that cover the rest. None if the keys are out of order, or if
            the range's last key did not appear where it should.
        """
        after, last = bounds
        joined_page = S3ListingPage()

        # Read until the range ends, or until enough pages were read. The ``else`` is reached if the folder ends without
        # ``last``.
        for page_number, page in enumerate(self._read_pages(StartAfter=after), 1):
            num_in_range = page.names.index(last) + 1 if last in page.names else len(page.names)
            joined_page.names += page.names[:num_in_range]
            joined_page.stamps += page.stamps[: 2 * num_in_range]
            joined_page.folders += page.folders
            joined_page.is_last = page.is_last if last is None else last in page.names
            if joined_page.is_last or (page_number >= _PAGES and joined_page.names):
                break
        else:
            return None
        if not _is_strictly_ascending([after, *joined_page.names]) or (
            last is not None and joined_page.names[-1] > last
        ):
            return None
        return joined_page, [] if joined_page.is_last else self._split_remaining_keys(joined_page.names, last)

    def _split_remaining_keys(self, names: Sequence[str], last: str | None) -> list[_KeyRange]:
        """Split the keys after ``names``, up to and including ``last``, into consecutive ranges.

        The boundaries are existing keys, which are found by skipping ahead over ever shorter prefixes. After the names
        0000 to 0159, for example, they are 0200, 0300, …, 1000, 2000, …
        """
        previous_boundary = names[0]
        boundaries = [names[-1]]
        prefix_length = len(names[-1])
        while len(boundaries) < _MAX_RANGES_PER_SPLIT:
            # Keep the prefix up to the first character in which the last two boundaries differ. It never grows, so the
            # jumps get longer whenever an earlier character changes.
            prefix_length = min(prefix_length, len(commonprefix([previous_boundary, boundaries[-1]])) + 1)  # noqa: RUF071 - by characters
            previous_boundary = boundaries[-1]

            # U+10FFFF is the highest code point, so this asks for the first key beyond all those with the prefix.
            next_names = next(
                self._read_pages(StartAfter=f"{previous_boundary[:prefix_length]}\U0010ffff", MaxKeys=1)
            ).names
            if not next_names or next_names[0] <= previous_boundary or (last is not None and next_names[0] >= last):
                break
            boundaries.append(next_names[0])
        return list(zip(boundaries, [*boundaries[1:], last], strict=True))

    def _read_pages(self, **request_args: Any) -> Iterator[S3ListingPage]:
        """Yield pages in the storage's order, up to the end of the folder.

        Args:
            request_args: Overrides for ``list_objects_v2``. ``StartAfter`` is relative to the folder.
        """
        folder: Any = location(f"{self.root}/")
        bucket, _, prefix = f"{folder.path.rstrip('/')}/".partition("/")
        request_args = {"Bucket": bucket, "Prefix": prefix, "MaxKeys": _PAGE_KEYS, **folder.fs.req_kw, **request_args}
        request_args |= {"Delimiter": "/"} if self.flat else {}
        position_args = {"StartAfter": prefix + request_args.pop("StartAfter")} if "StartAfter" in request_args else {}
        while True:
            send_request = partial(folder.fs.call_s3, "list_objects_v2", **request_args, **position_args)
            response = transfers.current().run(f"listing {folder}", send_request)
            files = response.get("Contents", ())
            yield S3ListingPage(
                [entry["Key"].removeprefix(prefix) for entry in files],
                array("q", chain.from_iterable(map(self.stamp, files))),
                [entry["Prefix"].removeprefix(prefix)[:-1] for entry in response.get("CommonPrefixes", ())],
                not response.get("IsTruncated"),
            )
            if not response.get("IsTruncated"):
                return
            position_args = {"ContinuationToken": response["NextContinuationToken"]}


def _is_strictly_ascending(names: Sequence[str]) -> bool:
    """Return whether the names are sorted and distinct."""
    return all(name < next_name for name, next_name in pairwise(names))
