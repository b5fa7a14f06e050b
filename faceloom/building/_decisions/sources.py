"""Recognises a video under another name. A folder's name is that of its dataset, so renaming it renames all sources."""

from collections import defaultdict
from contextlib import suppress
from functools import cached_property
from pathlib import Path

from faceloom.curation._analyse.tables import PARTS
from faceloom.shards._format.analysis import AnalysisError, analysed_parts, read_columns, read_record
from faceloom.shards._format.decisions import Decision, Place
from faceloom.shards._format.places import Places, fragments, read_samples

Source = tuple[str, str]
"""Dataset and source key."""


def _read_sources(root: Path) -> dict[Source, str | None]:
    """Each source with the size and checksum of its files, as the stored analysis has them. A duplicate has none."""
    found: dict[Source, str | None] = {}
    analysed = set(analysed_parts(root))
    for part, ledger in fragments(root, ["clip_id", "dataset", "source_key", "duplicate_of"]):
        files = _files(root, part) if part in analysed else {}
        for row in ledger.to_pylist():
            source, file = (row["dataset"], row["source_key"]), files.get(row["clip_id"])
            found[source] = found.get(source) or (None if row.get("duplicate_of") else file)
    return found


def _files(root: Path, part: int) -> dict[str, str]:
    """By clip id. The build has told of a damaged analysis already."""
    with suppress(AnalysisError):
        if PARTS.name in (record := read_record(root, part)).tables:
            rows = read_columns(root, PARTS.name, part, record, ["clip_id", "source"]).to_pylist()
            return {row["clip_id"]: row["source"] for row in rows if row["source"]}
    return {}


class Renaming:
    """From the sources of the dataset ``earlier`` to those of ``dataset``, which may be the same one."""

    def __init__(self, earlier: Path, dataset: Path) -> None:
        self._dataset = dataset
        self.sources = _read_sources(dataset)
        before, by_file = self.sources if earlier == dataset else _read_sources(earlier), defaultdict(list)
        for source, file in self.sources.items():
            by_file[file].append(source)
        same = {source: by_file[file] for source, file in before.items() if file}
        self._names = {source: names for source, names in same.items() if names and names != [source]}

    @cached_property
    def _samples(self) -> Places:
        return Places(read_samples(self._dataset))

    def __call__(self, decision: Decision) -> Decision:
        """``decision`` with each place under all names that its video has now."""
        if not self._names:
            return decision
        return decision.model_copy(
            update={"places": self.places(decision.places), "others": self.places(decision.others)}
        )

    def names(self, source: Source) -> list[Source]:
        """All names that the video of ``source`` has now."""
        return self._names.get(source, [source])

    def places(self, places: tuple[Place, ...]) -> tuple[Place, ...]:
        """The same for ``places``."""
        found = []
        for place in places:
            names = self.names((place.dataset, place.source))
            named = [place.model_copy(update={"dataset": dataset, "source": source}) for dataset, source in names]
            # A list of clips may give one file many names, each for another span.
            found += [each for each in named if each == place or len(self._samples.at(each))] or named[:1]
        return places if set(found) == set(places) else tuple(dict.fromkeys(found))
