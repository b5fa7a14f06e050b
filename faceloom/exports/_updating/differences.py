"""Tells where the export of a build differs from what ``faceloom train`` and ``faceloom.open`` get."""

from collections.abc import Collection, Mapping
from pathlib import Path

from faceloom.errors import UserError
from faceloom.exports._record import read_record
from faceloom.exports._updating.recut import find_exported_twins
from faceloom.exports.outcomes import _find_fragment, fragment_path
from faceloom.host._plural import pluralize
from faceloom.shards._decisions.left_out import COPY_REASON_PREFIX, DROPPED_REASON, LEFT_OUT_REASONS
from faceloom.shards._format.build_folder import DATASET_FOLDER, EXPORT_FOLDER
from faceloom.shards.dataset import DatasetRecord
from faceloom.storage.location import is_remote

NOT_EXPORTED = "not in the export"
ONLY_EXPORTED = "only in the export"
NOT_CHOSEN = "was not chosen for the export"
AWAITS_UPDATE_MESSAGE = "waits for the export to be updated"
STANDS_IN_MESSAGE = "stands in for a better copy that the export lacks"


def compare_counts(training: int, exported: int | None) -> str | None:
    """Tell how many samples training gets and the export has, if they differ. ``exported`` is None without an export."""
    if exported in (None, training):
        return None
    samples = pluralize(training, "sample", grouped=True)
    return f"faceloom train and faceloom.open get {samples}, but the export has {exported:,}; review shows why"


def describe_differences(
    dataset: Path, base: DatasetRecord, part: int, samples: Collection[str], left_out: Mapping[str, str]
) -> dict[str, str]:
    """A mark and its reason for each of the ``samples`` of ``part`` on which training and the export differ.

    ``left_out`` has training's reasons, by id.
    """
    root = dataset if is_remote(dataset) or dataset.name == DATASET_FOLDER else dataset.resolve()
    if not samples or root.name != DATASET_FOLDER:
        return {}
    try:
        if not (record := read_record(export := root.with_name(EXPORT_FOLDER)))._is_from_dataset(base):
            return {}
        rows = {row["clip_id"]: row for row in _find_fragment(export, part).to_pylist()}
        listed = {
            *find_exported_twins(dataset, export),
            *(name for name in rows if rows[name]["outcome"] == "exported"),
        }
    except (UserError, OSError):  # there is no export, or its own commands report the damage
        return {}
    chooses = record.where is not None or record.selection is not None
    unlisted = NOT_CHOSEN if chooses and fragment_path(export, part).exists() else AWAITS_UPDATE_MESSAGE
    found = {}
    for name in samples:
        why = left_out.get(name)
        if why and name in listed:
            is_copy = why.startswith(COPY_REASON_PREFIX) and not why.endswith(DROPPED_REASON)
            found[name] = f"{ONLY_EXPORTED}: {STANDS_IN_MESSAGE if is_copy else AWAITS_UPDATE_MESSAGE}"
        elif not why and name not in listed:
            message = rows[name]["message"] if name in rows else unlisted
            found[name] = (
                f"{NOT_EXPORTED}: {AWAITS_UPDATE_MESSAGE if not message or message.startswith(LEFT_OUT_REASONS) else message}"
            )
    return found
