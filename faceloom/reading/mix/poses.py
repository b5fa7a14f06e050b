"""Warn when a *mix* (several datasets read as one) serves head poses of both conventions.

Datasets that were begun up to version 0.6.0 measure rotations through a nominal camera, and new builds as the camera
sees the head. At the side of a frame, the same head differs by about 10° between the two.
"""

import warnings
from collections.abc import Sequence

from faceloom.curation.motion.geometry import AS_SEEN, choose_head_geometry
from faceloom.reading.dataset import Dataset
from faceloom.reading.export import ExportDataset
from faceloom.reading.export_table import ExportTable
from faceloom.shards.dataset import DatasetRecord

_POSE_FIELDS = frozenset({"pose", "pose.npy"})


def warn_of_mixed_poses(datasets: Sequence[Dataset], fields: Sequence[str] | None) -> None:
    """Warn if head poses are among the fields, and the datasets do not all have the same convention.

    Args:
        fields: The fields that are about to be read. None stands for the stored fields, which include the poses.
    """
    if fields is not None and _POSE_FIELDS.isdisjoint(fields):
        return
    former_paths = [str(dataset.path) for dataset in datasets if not _has_poses_as_seen(dataset)]
    if 0 < len(former_paths) < len(datasets):
        warnings.warn(
            f"`pose` has two conventions in this mix: in {' and '.join(former_paths)}, a head's angles depend on its "
            "position in the frame, and in the other datasets they do not; rebuild the former into a new folder with "
            "--reuse, or do not read `pose`",
            stacklevel=4,  # This is the caller of the mix's public method.
        )


def _has_poses_as_seen(dataset: Dataset) -> bool:
    """Return whether the poses of a dataset or an export have the convention of new builds."""
    if isinstance(dataset, ExportDataset):
        return AS_SEEN.tags.keys() <= set(ExportTable(dataset.path, dataset.read_shard_list()).meta_keys)
    fixes = DatasetRecord.load(dataset.path).config.get("history", {}).get("fixes", 0)
    return choose_head_geometry(fixes) is AS_SEEN
