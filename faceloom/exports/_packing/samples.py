"""Turns the loose files of a clip into the members of its sample, and back."""

import io
import json
import zipfile
from collections.abc import Mapping
from pathlib import Path

import numpy as np

from faceloom.curation._card.card import ADDRESS_LABEL
from faceloom.exports._packing.contents import ShardSlot
from faceloom.exports._references.origins import replace_origins
from faceloom.exports._states import ClipExportState
from faceloom.exports.targets import Part, Target
from faceloom.shards._format.public_names import redact_source_paths
from faceloom.shards._format.writer import Member
from faceloom.shards.video import _open_video_stream
from faceloom.storage._whole_files import make_folder, read_bytes, write_atomic

SampleFiles = dict[str, bytes]
LANDMARK_ARRAY_SPECS: Mapping[str, tuple[str, tuple[int, ...]]] = {
    "landmarks.npy": ("float32", (478, 3)),
    "blendshapes.npy": ("float32", (52,)),
    "pose.npy": ("float32", (4, 4)),
    "valid.npy": ("bool", ()),
}
"""The type and the shape for one frame."""
_WHOLE: Mapping[str, Part] = {"video.mp4": "video", "meta.json": "caption", "reference.jpg": "reference"}
_CONTROLS: Mapping[str, Part] = {"control.mp4": "control", "face_mask.mp4": "face_mask", "lip_mask.mp4": "lip_mask"}
_UNKNOWN = {
    **dict.fromkeys(
        ("transcript", "language", "silence", "reference_sample", "reference_source", "reference_from"), ""
    ),
    "reference_s": -1.0,
}
"""PyTorch collates neither null nor keys that some samples lack."""


def list_fields(target: Target) -> tuple[str, ...]:
    """The members of each sample, in order."""
    controls = (name for name, part in _CONTROLS.items() if part in target.parts)
    return "video.mp4", "prompt.txt", "meta.json", "reference.jpg", *LANDMARK_ARRAY_SPECS, *controls


def read_loose_files(root: Path, target: Target, clip: str) -> SampleFiles | None:
    """All but the prompt; None if a file is missing or plainly damaged. Raises ``OSError``."""
    try:
        sample = {name: read_bytes(path) for name, path in _list_whole(root, target, clip).items()}
        with zipfile.ZipFile(io.BytesIO(read_bytes(root / target.file("landmarks", clip)))) as arrays:
            sample |= {name: arrays.read(name) for name in LANDMARK_ARRAY_SPECS}
        known = {key: value for key, value in json.loads(sample["meta.json"]).items() if value is not None}
        known.pop("caption", None)
        with _open_video_stream(sample["video.mp4"]) as video:
            flags = {"has_audio": bool(video.container.streams.audio), "has_transcript": "transcript" in known}
    except (FileNotFoundError, zipfile.BadZipFile, ValueError, EOFError):
        return None
    return sample | {"meta.json": json.dumps(_UNKNOWN | flags | known).encode()}


def write_loose_files(root: Path, target: Target, slot: ShardSlot, sample: SampleFiles) -> None:
    """The inverse. The person is that of ``slot``."""
    sample = _apply_slot_labels(sample, slot)
    archive = root / target.file("landmarks", slot.clip_id)
    make_folder(archive.parent)
    paths = _list_whole(root, target, slot.clip_id)
    if slot.state == ClipExportState.BEREFT:
        del paths["reference.jpg"]
        sample["meta.json"] = replace_origins(sample["meta.json"], {})
    for name, path in paths.items():
        write_atomic(path, sample[name])
    write_atomic(archive, encode_landmarks_npz(sample))


def encode_landmarks_npz(sample: SampleFiles) -> bytes:
    """The file of the landmarks, as it was cut."""
    np.savez(
        stream := io.BytesIO(),
        **{Path(name).stem: np.load(io.BytesIO(sample[name]), allow_pickle=False) for name in LANDMARK_ARRAY_SPECS},
    )
    return stream.getvalue()


def list_members(target: Target, slot: ShardSlot, sample: SampleFiles) -> list[Member]:
    """For the tar's writer, with the texts of ``slot``."""
    sample = _apply_slot_labels(sample, slot)
    members = []
    for name in list_fields(target):
        array = np.load(io.BytesIO(sample[name]), allow_pickle=False) if name in LANDMARK_ARRAY_SPECS else None
        members.append(Member(name, sample[name], *(() if array is None else (array.dtype.name, array.shape))))
    return members


def _apply_slot_labels(sample: SampleFiles, slot: ShardSlot) -> SampleFiles:
    labels = {"clip_id": slot.clip_id, "person": slot.person, "person_name": slot.person_name}
    labels = json.loads(sample["meta.json"]) | labels
    if slot.licence:
        labels = redact_source_paths(labels) | {"licence": slot.licence, ADDRESS_LABEL: slot.address}
    meta = json.dumps(labels, sort_keys=True, ensure_ascii=False)
    return sample | {"meta.json": meta.encode(), "prompt.txt": slot.prompt.encode()}


def _list_whole(root: Path, target: Target, clip: str) -> dict[str, Path]:
    parts = {**_WHOLE, **_CONTROLS}
    return {name: root / target.file(part, clip) for name, part in parts.items() if part in target.parts}
