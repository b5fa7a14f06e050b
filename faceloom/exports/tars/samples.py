"""Convert between a clip's loose files and the members of its sample in a tar."""

import io
import json
import zipfile
from collections.abc import Mapping
from pathlib import Path

import numpy as np

from faceloom.curation.card.card import ADDRESS_LABEL
from faceloom.exports.reference_origins import replace_origins
from faceloom.exports.states import ClipExportState
from faceloom.exports.targets.target import ClipPart, Target
from faceloom.exports.tars.contents import ShardSlot
from faceloom.shards.format.public_names import redact_source_paths
from faceloom.shards.format.writer import Member
from faceloom.shards.video import open_video_stream
from faceloom.storage.whole_files import make_folder, read_bytes, write_atomic

SampleFiles = dict[str, bytes]
"""The content of each member of a sample, keyed by its name, such as ``video.mp4``."""
LANDMARK_ARRAY_SPECS: Mapping[str, tuple[str, tuple[int, ...]]] = {
    "landmarks.npy": ("float32", (478, 3)),
    "blendshapes.npy": ("float32", (52,)),
    "pose.npy": ("float32", (4, 4)),
    "valid.npy": ("bool", ()),
}
"""The dtype of each landmark array in a sample, and its shape for one frame."""
_BASE_MEMBERS: Mapping[str, ClipPart] = {"video.mp4": "video", "meta.json": "caption", "reference.jpg": "reference"}
"""The members of every sample that correspond to one loose file each, with the kind of that file."""
_CONTROL_MEMBERS: Mapping[str, ClipPart] = {
    "control.mp4": "control",
    "face_mask.mp4": "face_mask",
    "lip_mask.mp4": "lip_mask",
}
"""The members that ``--control`` can add, with the kind of the corresponding loose file."""
_META_DEFAULTS = {
    **dict.fromkeys(
        ("transcript", "language", "silence", "reference_sample", "reference_source", "reference_from"), ""
    ),
    "reference_s": -1.0,
}
"""The values of missing keys in ``meta.json``. PyTorch can collate neither null nor keys that only some samples have."""


def list_fields(target: Target) -> tuple[str, ...]:
    """Return the names of each sample's members, in their order in the tar."""
    control_names = (name for name, part in _CONTROL_MEMBERS.items() if part in target.parts)
    return "video.mp4", "prompt.txt", "meta.json", "reference.jpg", *LANDMARK_ARRAY_SPECS, *control_names


def read_loose_files(root: Path, target: Target, clip_id: str) -> SampleFiles | None:
    """Read a clip's loose files as the members of a sample, except for the prompt.

    Returns:
        The members, or None if a file is missing or obviously damaged.

    Raises:
        OSError: If a file exists but cannot be read.
    """
    try:
        sample = {name: read_bytes(path) for name, path in _locate_loose_files(root, target, clip_id).items()}
        with zipfile.ZipFile(io.BytesIO(read_bytes(root / target.file("landmarks", clip_id)))) as archive:
            sample |= {name: archive.read(name) for name in LANDMARK_ARRAY_SPECS}
        meta = {key: value for key, value in json.loads(sample["meta.json"]).items() if value is not None}

        # The prompt becomes a member of its own, whose text comes from the slot.
        meta.pop("caption", None)
        with open_video_stream(sample["video.mp4"]) as video:
            flags = {"has_audio": bool(video.container.streams.audio), "has_transcript": "transcript" in meta}
    except FileNotFoundError, zipfile.BadZipFile, ValueError, EOFError:
        return None
    return sample | {"meta.json": json.dumps(_META_DEFAULTS | flags | meta).encode()}


def write_loose_files(root: Path, target: Target, slot: ShardSlot, sample: SampleFiles) -> None:
    """Write a sample's members as loose files under ``root``, with the person and the licence that its slot records.

    If the slot's state is ``BEREFT`` (the dataset has lost the footage that a reference was taken from), the reference
    image is left out, and so are the keys of ``meta.json`` that say where it came from.
    """
    sample = _apply_slot_labels(sample, slot)
    archive_path = root / target.file("landmarks", slot.clip_id)
    make_folder(archive_path.parent)
    paths = _locate_loose_files(root, target, slot.clip_id)
    if slot.state == ClipExportState.BEREFT:
        del paths["reference.jpg"]
        sample["meta.json"] = replace_origins(sample["meta.json"], {})
    for name, path in paths.items():
        write_atomic(path, sample[name])
    write_atomic(archive_path, encode_landmarks_npz(sample))


def encode_landmarks_npz(sample: SampleFiles) -> bytes:
    """Combine a sample's landmark arrays into the ``.npz`` file that the clip had before it was packed."""
    np.savez(
        stream := io.BytesIO(),
        **{Path(name).stem: np.load(io.BytesIO(sample[name]), allow_pickle=False) for name in LANDMARK_ARRAY_SPECS},
    )
    return stream.getvalue()


def list_members(target: Target, slot: ShardSlot, sample: SampleFiles) -> list[Member]:
    """Return a sample's members for the tar writer, in order, with the prompt and the labels that its slot records."""
    sample = _apply_slot_labels(sample, slot)
    members = []
    for name in list_fields(target):
        array = np.load(io.BytesIO(sample[name]), allow_pickle=False) if name in LANDMARK_ARRAY_SPECS else None
        members.append(Member(name, sample[name], *(() if array is None else (array.dtype.name, array.shape))))
    return members


def _apply_slot_labels(sample: SampleFiles, slot: ShardSlot) -> SampleFiles:
    """Return a copy of the sample with the slot's prompt, and with its id and person in ``meta.json``.

    If the slot has a licence, that and the download address are added too, and the paths of sources are redacted.
    """
    labels = {"clip_id": slot.clip_id, "person": slot.person, "person_name": slot.person_name}
    labels = json.loads(sample["meta.json"]) | labels
    if slot.licence:
        labels = redact_source_paths(labels) | {"licence": slot.licence, ADDRESS_LABEL: slot.address}
    meta = json.dumps(labels, sort_keys=True, ensure_ascii=False)
    return sample | {"meta.json": meta.encode(), "prompt.txt": slot.prompt.encode()}


def _locate_loose_files(root: Path, target: Target, clip_id: str) -> dict[str, Path]:
    """Return the path of each loose file that corresponds to a single member of the sample, keyed by the member's name."""
    part_by_member = {**_BASE_MEMBERS, **_CONTROL_MEMBERS}
    return {name: root / target.file(part, clip_id) for name, part in part_by_member.items() if part in target.parts}
