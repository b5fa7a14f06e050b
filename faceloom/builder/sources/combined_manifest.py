"""Combine the manifests of several corpora into the one manifest of a build.

The build writes the combined manifest to its own folder (``request.manifest``), so that file cannot also be an input.
"""

from collections.abc import Iterator, Sequence
from itertools import combinations
from pathlib import Path
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from faceloom.builder.request import BuildRequest
from faceloom.builder.sources.listing import is_given_manifest, is_video_list
from faceloom.curation.manifest.clips import SCHEMA, Manifest, open_manifest, write_batches
from faceloom.curation.planning.checks import refuse_absent_footage
from faceloom.curation.planning.revisions import hash_manifest_sources
from faceloom.errors import UserError
from faceloom.host.messages.commands import format_command
from faceloom.host.messages.plural import pluralize
from faceloom.host.messages.terminal import escape_unprintable
from faceloom.storage.whole_files import resolve

_RENAME_ADVICE = "give it a different name with `faceloom ingest ... --dataset NAME`"


class CorpusManifest(NamedTuple):
    """One of the manifests that a build combines.

    Attributes:
        datasets: The corpus names that occur in it.
        sources: The hash of each row's source.
    """

    manifest: Manifest
    datasets: frozenset[str]
    sources: NDArray[np.uint64]


def combine_manifests(request: BuildRequest, out: Path, *, is_new: bool) -> list[CorpusManifest]:
    """Write the rows of all manifests of ``request`` to the local file ``out``, in order and unchanged.

    Args:
        is_new: Whether the build has not been begun yet. Only then must the files of each corpus be present.

    Returns:
        The manifests that were combined. One that was passed twice occurs once.

    Raises:
        UserError: If any footage is not a manifest, two manifests list the same source, or a corpus's files are absent.
            Also if ``--column`` or the build's own manifest is passed.
    """
    if request.columns:
        raise UserError("--column applies only to a single list of videos; pass it to `faceloom ingest table`")
    paths = {resolve(path): path for path in request.all_footage}
    if build_manifest := paths.get(resolve(request.manifest)):
        raise UserError(
            f"{build_manifest} would be overwritten by this build; copy it to another folder, and pass the copy"
        )

    corpora = [_open_corpus_manifest(path) for path in paths.values()]
    for first, second in combinations(corpora, 2):
        if first.datasets & second.datasets:
            _refuse_shared_sources(first, second)
    for corpus in corpora if is_new else ():
        refuse_absent_footage(corpus.manifest)
    write_batches((rows.cast(SCHEMA) for corpus in corpora for _, rows in corpus.manifest.iter_row_batches()), out)
    return corpora


def describe_manifests(parts: Sequence[CorpusManifest]) -> Iterator[str]:
    """Yield a line for each manifest, and notes on unused columns and on corpus names that several manifests share."""
    for manifest, datasets, _ in parts:
        yield f"{manifest.path}: {pluralize(manifest.clips, 'video', grouped=True)} from {_join_names(datasets)}"
        if manifest.ignored_columns:
            yield (
                f"note: {manifest.path}: these columns are ignored: {', '.join(manifest.ignored_columns)}; move any that you "
                "need into the labels column"
            )
    if shared_datasets := frozenset().union(
        *(first.datasets & second.datasets for first, second in combinations(parts, 2))
    ):
        yield (
            f"note: several manifests use the dataset name {_join_names(shared_datasets)}, so equal person ids in "
            f"them count as one person; if one is a different dataset, {_RENAME_ADVICE}"
        )


def _open_corpus_manifest(path: Path) -> CorpusManifest:
    """Open one of the manifests to combine. Raise :class:`UserError` with advice if it is missing or no manifest."""
    if not path.exists():
        raise UserError(f"{path} does not exist")

    # The empty tuple says that no ``--column`` options were passed.
    if not is_given_manifest(path, ()):
        remedy = "to build from several videos, pass their folder"
        if is_video_list(path) or not path.is_file():
            kind = ("table", "--table") if path.is_file() else ("folder", "--root")
            remedy = (
                f"create one with `faceloom ingest`, for example: {format_command('ingest', *kind, path)} --out "
                "NAME.parquet"
            )
        raise UserError(f"several inputs can be combined only if all are manifests, and {path} is not one; {remedy}")
    manifest = open_manifest(path)

    # Read the column ``dataset`` of all rows. None means no limit.
    datasets = (
        name
        for _, rows in manifest.iter_row_batches(None, ["dataset"])
        for name in rows["dataset"].unique().to_pylist()
    )
    return CorpusManifest(manifest, frozenset(datasets), hash_manifest_sources(manifest))


def _refuse_shared_sources(first: CorpusManifest, second: CorpusManifest) -> None:
    """Raise :class:`UserError` if both manifests list a source with the same corpus name and key.

    Two files under one name would share their ids, review decisions and takedowns.
    """
    if (is_shared := np.isin(second.sources, first.sources)).any():
        clip = next(second.manifest.iter_chosen_clips(is_shared))
        raise UserError(
            f"{first.manifest.path} and {second.manifest.path} both list "
            f"{escape_unprintable(f'{clip.dataset}/{clip.source_key}')}; list each video in only one manifest, or, "
            f"if one is a different dataset, {_RENAME_ADVICE}"
        )


def _join_names(datasets: frozenset[str]) -> str:
    """Return the corpus names, sorted and separated by commas, for a message."""
    return ", ".join(map(escape_unprintable, sorted(datasets)))
