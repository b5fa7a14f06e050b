"""Combines the manifests of several corpora into the one manifest of a build."""

from collections.abc import Iterator, Sequence
from itertools import combinations
from pathlib import Path
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from faceloom.building._footage import is_clip_list, is_given_manifest
from faceloom.building._request import BuildRequest
from faceloom.curation._planning.revisions import hash_manifest_sources
from faceloom.curation.manifest.clips import SCHEMA, Manifest, open_manifest, write_batches
from faceloom.curation.manifest.ingest import _escape_unprintable
from faceloom.curation.preflight import _refuse_absent_footage
from faceloom.errors import UserError
from faceloom.host._commands import format_command
from faceloom.host._plural import pluralize
from faceloom.storage._whole_files import resolve

_OWN_NAME = "give it a name of its own with `faceloom ingest ... --dataset NAME`"


class CorpusManifest(NamedTuple):
    """One of the manifests, with the names of its ``datasets`` and the hash of each row's source."""

    manifest: Manifest
    datasets: frozenset[str]
    sources: NDArray[np.uint64]


def combine_manifests(request: BuildRequest, out: Path, *, is_new: bool) -> list[CorpusManifest]:
    """Write the rows of all manifests of ``request`` to the local file ``out``, in order and unchanged.

    Raises :class:`UserError` for footage that is no manifest, for a source that two manifests have, and, if the build
    ``is_new``, for a corpus whose files are not there.
    """
    if request.columns:
        raise UserError("--column is for one list of clips; give it to `faceloom ingest table`")
    paths = {resolve(path): path for path in request.all_footage}
    if own := paths.get(resolve(request.manifest)):
        raise UserError(f"{own} is written anew by this build; copy it to another folder, and give the copy")
    parts = [_open_part(path) for path in paths.values()]
    for first, second in combinations(parts, 2):
        if first.datasets & second.datasets:
            _refuse_shared_sources(first, second)
    for part in parts if is_new else ():
        _refuse_absent_footage(part.manifest)
    write_batches((rows.cast(SCHEMA) for part in parts for _, rows in part.manifest._iter_row_batches()), out)
    return parts


def describe_manifests(parts: Sequence[CorpusManifest]) -> Iterator[str]:
    """Yield a line for each manifest, and notes on what may not be meant."""
    for manifest, datasets, _ in parts:
        yield f"{manifest.path}: {pluralize(manifest.clips, 'clip', grouped=True)} of {_join_names(datasets)}"
        if manifest.unused:
            yield f"note: {manifest.path}: not used: {', '.join(manifest.unused)}; put anything worth keeping in labels"
    if shared := frozenset().union(*(first.datasets & second.datasets for first, second in combinations(parts, 2))):
        yield (
            f"note: several manifests have the dataset {_join_names(shared)}, so equal person ids in them are one person; "
            f"if one is another corpus, {_OWN_NAME}"
        )


def _open_part(path: Path) -> CorpusManifest:
    if not path.exists():
        raise UserError(f"{path} does not exist")
    if not is_given_manifest(path, ()):
        remedy = "for several videos, give their folder"
        if is_clip_list(path) or not path.is_file():
            kind = ("table", "--table") if path.is_file() else ("folder", "--root")
            remedy = (
                f"make one with `faceloom ingest`, such as: {format_command('ingest', *kind, path)} --out NAME.parquet"
            )
        raise UserError(f"only manifests can be built together, and {path} is not one; {remedy}")
    manifest = open_manifest(path)
    datasets = (
        name
        for _, rows in manifest._iter_row_batches(None, ["dataset"])
        for name in rows["dataset"].unique().to_pylist()
    )
    return CorpusManifest(manifest, frozenset(datasets), hash_manifest_sources(manifest))


def _refuse_shared_sources(first: CorpusManifest, second: CorpusManifest) -> None:
    """Two files under one dataset and key would share their ids, decisions and takedowns."""
    if (is_shared := np.isin(second.sources, first.sources)).any():
        clip = next(second.manifest._iter_chosen_clips(is_shared))
        raise UserError(
            f"{first.manifest.path} and {second.manifest.path} both list {_escape_unprintable(f'{clip.dataset}/{clip.source_key}')}; "
            f"list each video in one manifest, or, if one is another corpus, {_OWN_NAME}"
        )


def _join_names(datasets: frozenset[str]) -> str:
    return ", ".join(map(_escape_unprintable, sorted(datasets)))
