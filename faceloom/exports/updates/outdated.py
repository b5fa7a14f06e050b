"""Report the exports that a change of their dataset has made outdated, each with the command that updates it.

A build keeps its own export next to its dataset. Other exports are registered in the dataset as *derivatives*, with
their absolute path and, where possible, a relative one.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import product
from pathlib import Path

from faceloom.curation.stored_settings import recorded_config
from faceloom.errors import UserError
from faceloom.exports.options import ExportOptions
from faceloom.exports.outcomes import committed_blocks
from faceloom.exports.record import ExportRecord, read_record
from faceloom.exports.targets.shapes import resolve_export_crops
from faceloom.exports.targets.sizes import format_sizes
from faceloom.exports.updates.prompts import find_outdated_prompts
from faceloom.host.messages.commands import format_command
from faceloom.host.messages.plural import pluralize
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.format.build_folder import DATASET_FOLDER, EXPORT_FOLDER
from faceloom.shards.side_tables.derivatives import read_derivatives
from faceloom.shards.side_tables.measures import mentions_columns


def describe_old_prompts(dataset: Path) -> Iterator[str]:
    """Yield a note for each export of a dataset whose prompts do not have the dataset's current captions."""

    def describe_prompts(out: Path, record: ExportRecord, base: DatasetRecord) -> str | None:
        blocks = sorted(committed_blocks(out, base.manifest.blocks))
        num_outdated = sum(
            len(clips) for _, clips in find_outdated_prompts(dataset, out, record.target, record.caption, blocks)
        )
        return f"has {pluralize(num_outdated, 'outdated prompt', grouped=True)}" if num_outdated else None

    return _describe_outdated_exports(dataset, describe_prompts)


def describe_old_choices(dataset: Path, columns: Sequence[str]) -> Iterator[str]:
    """Yield a note for each export of a dataset whose ``--where`` condition mentions one of the changed ``columns``."""
    return _describe_outdated_exports(
        dataset,
        lambda _, record, __: (
            "was selected with the previous values of these columns"
            if mentions_columns(record.where or "", columns)
            else None
        ),
    )


def _describe_outdated_exports(
    dataset: Path, describe_problem: Callable[[Path, ExportRecord, DatasetRecord], str | None]
) -> Iterator[str]:
    """Yield a note for each outdated export of a dataset: its build's own export, or one that is registered with it.

    Args:
        describe_problem: Takes an export's folder, its record and the dataset's record. It returns a phrase that says
            how the export is outdated, or None if it is not.
    """
    base = DatasetRecord.load(dataset)
    build_export = dataset.parent / EXPORT_FOLDER if dataset.name == DATASET_FOLDER else None
    paths_per_export = [[build_export]] if build_export else []
    with suppress(UserError, OSError):  # Damage is ignored here and below, because `verify` reports it.
        paths_per_export += [
            derivative.list_candidate_paths(dataset)
            for derivative in read_derivatives(dataset)
            if derivative.kind == "export"
        ]

    # An export may be at one of several paths. Use the first that holds an export of this dataset.
    for candidate_paths in paths_per_export:
        for out in candidate_paths:
            with suppress(UserError, OSError):
                if (record := read_record(out)).is_from_dataset(base):
                    if problem := describe_problem(out, record, base):
                        command_words = _build_export_command(dataset, base, out, record)
                        if out is build_export:
                            command_words = ["review", dataset.parent, "--update-export"]
                        yield f"the export {out} {problem}; to update it, run: {format_command(*command_words)}"
                    break


def _build_export_command(dataset: Path, base: DatasetRecord, out: Path, record: ExportRecord) -> list[object]:
    """Return the words of the ``export-clips`` command that would resume the export with this ``record``."""
    curated_export_config = recorded_config(base.config).export
    crops = record.crops
    if crops:  # An export keeps the encoding that it was begun with.
        curated_export_config = curated_export_config.model_copy(update={"video": crops.video})

    # Find values of --size and --framing that give the recorded crops, and omit them where possible.
    size_and_framing_options = product((None, format_sizes(crops.sizes)), (None, crops.framing)) if crops else ()
    size, framing = next(
        (
            candidate
            for candidate in size_and_framing_options
            if resolve_export_crops(record.target, *candidate, curated_export_config, record.lengths) == crops
        ),
        (None, None),
    )

    # The record has only a fingerprint of the video pairs and not their file, so the command gets a placeholder for it.
    options = replace(
        ExportOptions.from_record(record),
        frames=record.target.format_lengths(record.lengths),
        size=size,
        framing=framing,
        pairs=record.pairs and "YOUR_PAIRS",
    )
    return ["export-clips", dataset, "--for", record.trainer, "--out", out, *options.format_arguments()]
