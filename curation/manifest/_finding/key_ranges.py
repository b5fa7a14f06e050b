"""Lists a folder on S3. A cluster lists a large one by ranges of keys: a task reads some pages, and splits what is left.

Each range must end at the very key after which the next begins. So a storage that orders its keys in another way, or ignores
where to start, cannot lose a file: it is listed page by page.
"""

import math
from array import array
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import chain, islice, pairwise
from os.path import commonprefix
from typing import Any

from faceloom.runtime._tasks import is_connected, map_tasks
from faceloom.storage import transfers
from faceloom.storage.location import location

_PAGE_KEYS = 1000
_PAGES = 16
"""So many are read by the driver, and then by each task."""
_MOST_CUTS = 256
_Range = tuple[str, str | None]
"""The name before the first, and the last; None for the folder's end."""


@dataclass
class S3ListingPage:
    """The relative ``names`` of files, two numbers of ``stamps`` for each, and ``folders``, which other pages may repeat."""

    names: list[str] = field(default_factory=list)
    stamps: "array[int]" = field(default_factory=lambda: array("q"))
    folders: list[str] = field(default_factory=list)
    is_last: bool = False


@dataclass(frozen=True)
class S3KeyLister:
    """The files below the URL ``root``; if ``flat``, only its own files and folders. ``stamp`` gets S3's entry of a file."""

    root: str
    stamp: Callable[[Mapping[str, Any]], tuple[int, int]]
    flat: bool = False

    def list_pages(self, join: Callable[[], object], most: float = math.inf) -> Iterator[S3ListingPage]:
        """Each file once, in any order. It may stop after more than ``most``. Raises ``OSError``.

        ``join`` is called for a large folder, and joins a running cluster.
        """
        pages = self._read_pages()
        names = list[str]()
        for page in islice(pages, _PAGES):
            yield page
            if page.is_last:
                return
            names += page.names
        if 0 < len(names) < most and _ascends(names):
            join()
            if is_connected() and (rest := self._list_rest(names, most)):
                pages = (rest.pop() for _ in range(len(rest)))
        yield from pages

    def _list_rest(self, names: Sequence[str], most: float) -> list[S3ListingPage] | None:
        """What follows ``names``; None if the driver must list that itself."""
        found = []
        try:
            ranges = self._split(names, None)
            while ranges:
                answers = map_tasks(self._list_range, ranges, "key range")
                ranges = []
                for answer in answers:
                    if answer is None:
                        return None
                    found.append(answer[0])
                    ranges += answer[1]
                    if (most := most - len(answer[0].names)) < 0:
                        return found
        except OSError:  # perhaps only the driver may list
            return None
        return found

    def _list_range(self, bounds: _Range) -> tuple[S3ListingPage, list[_Range]] | None:
        """The first files of a range, and the ranges of the others; None if the keys are not as expected."""
        (after, last), whole = bounds, S3ListingPage()
        for number, page in enumerate(self._read_pages(StartAfter=after), 1):
            count = page.names.index(last) + 1 if last in page.names else len(page.names)
            whole.names += page.names[:count]
            whole.stamps += page.stamps[: 2 * count]
            whole.folders += page.folders
            whole.is_last = page.is_last if last is None else last in page.names
            if whole.is_last or (number >= _PAGES and whole.names):
                break
        else:
            return None
        if not _ascends([after, *whole.names]) or (last is not None and whole.names[-1] > last):
            return None
        return whole, [] if whole.is_last else self._split(whole.names, last)

    def _split(self, names: Sequence[str], last: str | None) -> list[_Range]:
        """Ranges from the end of ``names`` to ``last``. After 0000 to 0159, they begin at 0200, 0300, …, 1000, 2000, …"""
        before = names[0]
        cuts = [names[-1]]
        depth = len(names[-1])
        while len(cuts) < _MOST_CUTS:
            depth = min(depth, len(commonprefix([before, cuts[-1]])) + 1)  # noqa: RUF071 - by characters
            before = cuts[-1]
            found = next(self._read_pages(StartAfter=f"{before[:depth]}\U0010ffff", MaxKeys=1)).names
            if not found or found[0] <= before or (last is not None and found[0] >= last):
                break
            cuts.append(found[0])
        return list(zip(cuts, [*cuts[1:], last], strict=True))

    def _read_pages(self, **asked: Any) -> Iterator[S3ListingPage]:
        folder: Any = location(f"{self.root}/")
        bucket, _, prefix = f"{folder.path.rstrip('/')}/".partition("/")
        asked = {"Bucket": bucket, "Prefix": prefix, "MaxKeys": _PAGE_KEYS, **folder.fs.req_kw, **asked}
        asked |= {"Delimiter": "/"} if self.flat else {}
        start = {"StartAfter": prefix + asked.pop("StartAfter")} if "StartAfter" in asked else {}
        while True:
            ask = partial(folder.fs.call_s3, "list_objects_v2", **asked, **start)
            said = transfers.current().run(f"listing {folder}", ask)
            files = said.get("Contents", ())
            yield S3ListingPage(
                [each["Key"].removeprefix(prefix) for each in files],
                array("q", chain.from_iterable(map(self.stamp, files))),
                [each["Prefix"].removeprefix(prefix)[:-1] for each in said.get("CommonPrefixes", ())],
                not said.get("IsTruncated"),
            )
            if not said.get("IsTruncated"):
                return
            start = {"ContinuationToken": said["NextContinuationToken"]}


def _ascends(names: Sequence[str]) -> bool:
    return all(one < other for one, other in pairwise(names))
