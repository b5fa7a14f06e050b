"""Names the exports that a change of their dataset has outdated, each with the command that updates it."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from itertools import product
from pathlib import Path

from faceloom.curation.config import recorded_config
from faceloom.errors import UserError
from faceloom.exports._record import ExportRecord, read_record
from faceloom.exports._targets.shapes import resolve_export_crops
from faceloom.exports._targets.sizes import format_sizes
from faceloom.exports._updating.recaptioning import find_outdated_prompts
from faceloom.exports.outcomes import committed_parts
from faceloom.exports.targets import CAPTION
from faceloom.host._commands import format_command
from faceloom.host._plural import pluralize
from faceloom.shards._format.build_folder import DATASET_FOLDER, EXPORT_FOLDER
from faceloom.shards._side_tables.derivatives import read_derivatives
from faceloom.shards._side_tables.measures import mentions_columns
from faceloom.shards.dataset import DatasetRecord


def describe_old_prompts(dataset: Path) -> Iterator[str]:
    """A note for each export of ``dataset`` whose prompts do not have its captions."""

    def count(out: Path, record: ExportRecord, base: DatasetRecord) -> str | None:
        parts = sorted(committed_parts(out, base.manifest.blocks))
        old = sum(len(clips) for _, clips in find_outdated_prompts(dataset, out, record.target, record.caption, parts))
        return f"has {pluralize(old, 'outdated prompt', grouped=True)}" if old else None

    return _describe(dataset, count)


def describe_old_choices(dataset: Path, columns: Sequence[str]) -> Iterator[str]:
    """A note for each export of ``dataset`` whose condition reads one of these ``columns``, which have changed."""
    return _describe(
        dataset,
        lambda _, record, __: (
            "was chosen by the former values" if mentions_columns(record.where or "", columns) else None
        ),
    )


def _describe(dataset: Path, judge: Callable[[Path, ExportRecord, DatasetRecord], str | None]) -> Iterator[str]:
    base = DatasetRecord.load(dataset)
    own = dataset.parent / EXPORT_FOLDER if dataset.name == DATASET_FOLDER else None
    exports = [[own]] if own else []
    with suppress(UserError, OSError):  # `verify` reports damage, here and below
        exports += [each.list_candidate_paths(dataset) for each in read_derivatives(dataset) if each.kind == "export"]
    for places in exports:
        for out in places:
            with suppress(UserError, OSError):
                if (record := read_record(out))._is_from_dataset(base):
                    if fault := judge(out, record, base):
                        words = _list_words(dataset, base, out, record)
                        if out is own:
                            words = ["review", dataset.parent, "--update-export"]
                        yield f"the export {out} {fault}; to update it, run: {format_command(*words)}"
                    break


def _list_words(dataset: Path, base: DatasetRecord, out: Path, record: ExportRecord) -> list[object]:
    """The ``export-clips`` command that has this ``record``."""
    known = recorded_config(base.config).export
    crops = record.crops
    shapes = product((None, format_sizes(crops.sizes)), (None, crops.framing)) if crops else ()
    size, framing = next(
        (each for each in shapes if resolve_export_crops(record.target, *each, known, record.lengths) == crops),
        (None, None),
    )
    options: dict[str, object] = {
        "--for": record.trainer,
        "--out": out,
        "--frames": ",".join(map(str, record.lengths)),
        "--fps": record.fps,
        "--size": size,
        "--framing": framing,
        "--caption": None if record.caption == CAPTION else record.caption,
        "--where": record.where,
        "--control": ",".join(record.control) or None,
        "--silent-share": record.silent_share,
        "--pairs": record.pairs and "YOUR_PAIRS",
        **({**record.selection.limits, "--seed": record.selection.seed} if record.selection else {}),
    }
    flags = ["--other-voices"] * record.other_voices + ["--voice-references"] * record.voice_references
    return [
        "export-clips",
        dataset,
        *(word for pair in options.items() if pair[1] is not None for word in pair),
        *flags,
    ]
