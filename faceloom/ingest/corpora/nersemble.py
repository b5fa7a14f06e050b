"""The adapter for NeRSemble v2, in which 16 cameras film each performance. Only the most frontal ones are listed.

Layout and names follow ``nersemble_data/constants.py`` in https://github.com/tobias-kirschstein/nersemble-data. A
*sequence* is one performance of a participant. Its name, such as ``EXP-3-cheeks+nose``, is taken from the path
unchanged.
"""

import json
import re
from collections import defaultdict
from collections.abc import Iterator, Mapping
from pathlib import Path, PurePosixPath

import numpy as np

from faceloom.curation.manifest.clips import Clip, label_text
from faceloom.curation.manifest.entries import Entry, Ignored, LeftOut, Notice
from faceloom.ingest.corpora.annotations import csv_rows
from faceloom.ingest.corpora.table import NERSEMBLE
from faceloom.ingest.tree import Tree, read_tree
from faceloom.storage.location import AnyPath, location

CALIBRATION_FILE = "camera_params.json"
SEQUENCES_FILE = "metadata_sequences.csv"
_FRONTAL_SERIAL = "222200037"
"""The serial number of the camera in front of the face, according to the example in the dataset's README."""
_MAX_CAMERAS = 2
"""How many cameras are listed per sequence."""
_MAX_OFF_AXIS_DEG = 30.0
"""The largest angle between a listed camera and the front. Beyond it, too much of the face is hidden.

Reference frames have the same limit (``MAX_YAW_DEG`` in ``face_tokens``).
"""

_NOT_CHOSEN_REASON = f"other cameras of the sequence are more frontal ({_MAX_CAMERAS} are listed)"
_OFF_AXIS_REASON = f"its camera is more than {_MAX_OFF_AXIS_DEG:g}° from the frontal view"
_MISPLACED_REASON = (
    "is not at PPP/sequences/SEQUENCE/images/cam_SERIAL.mp4; pass the folder of the participants to --root"
)


def camera_angles(world_to_camera: Mapping[str, np.ndarray]) -> dict[str, tuple[float, float]]:
    """Return each camera's ``(yaw, pitch)`` around the face in degrees, by serial number.

    The angles are relative to the camera in front of the face, so the world's axes do not matter. If that camera is
    missing, the mean of all cameras takes its place, because the rig is built around the face. A positive yaw is to the
    right in the frontal camera's image, and a positive pitch is above it.

    Args:
        world_to_camera: A 4×4 matrix for each serial number, in OpenCV's convention (x right, y down, z forward).

    Raises:
        ValueError: If a matrix is not a rigid motion, or if the cameras define no front.
    """
    rotations = {}
    for serial, matrix in world_to_camera.items():
        pose = np.asarray(matrix, np.float64)
        rotation = pose[:3, :3] if pose.shape == (4, 4) else np.zeros((3, 3))
        if not np.allclose(rotation @ rotation.T, np.eye(3), atol=1e-3) or np.linalg.det(rotation) < 0:
            raise ValueError(f"camera {serial}: not a rigid motion")
        rotations[serial] = rotation
    if not rotations:
        raise ValueError("no cameras")

    frontal_rotation = (
        rotations[_FRONTAL_SERIAL]
        if _FRONTAL_SERIAL in rotations
        else _compute_mean_axes(np.stack(list(rotations.values())))
    )
    angles = {}
    for serial, camera_axes in rotations.items():
        x, y, z = frontal_rotation @ -camera_axes[2]  # The direction from the face to the camera.
        angles[serial] = float(np.degrees(np.arctan2(x, -z))), float(np.degrees(np.arcsin(np.clip(-y, -1, 1))))
    return angles


def _compute_mean_axes(axes: np.ndarray) -> np.ndarray:
    """Return the orthonormal ``[3, 3]`` axes of the average camera.

    Args:
        axes: ``[N, 3, 3]``. The rows of each matrix are one camera's x, y and z axes in world coordinates.

    Raises:
        ValueError: If the viewing directions nearly cancel out, because the cameras surround the face.
    """
    z = axes[:, 2].mean(0)
    y = axes[:, 1].mean(0)
    if np.linalg.norm(z) < 0.1:
        raise ValueError("the cameras surround the face, so no side is the front")
    z /= np.linalg.norm(z)
    y -= y @ z * z
    y /= np.linalg.norm(y)
    return np.stack([np.cross(y, z), y, z])


def off_axis_deg(yaw_deg: float, pitch_deg: float) -> float:
    """Return the angle in degrees between the front and a direction with the given yaw and pitch."""
    return float(np.degrees(np.arccos(np.cos(np.radians(yaw_deg)) * np.cos(np.radians(pitch_deg)))))


def entries(root: AnyPath) -> Iterator[Entry]:
    """Yield a manifest entry for at most two of the most frontal cameras of each sequence, and report the rest.

    Raises:
        UserError: If ``root`` is neither a folder nor an archive, or if its table of sequences cannot be read.
    """
    root = location(root)
    tree = read_tree(root, lambda name: name in (CALIBRATION_FILE, SEQUENCES_FILE))
    yield from tree.passed_over
    sequences: defaultdict[tuple[str, str], dict[str, str]] = defaultdict(dict)
    for key in tree.videos:
        parsed_key = parse_video_key(key)
        if parsed_key is None:
            yield LeftOut(key, _MISPLACED_REASON)
        else:
            participant, sequence, serial = parsed_key
            sequences[participant, sequence][serial] = key

    # Compare the sequences on disk with the table of those that can be downloaded.
    available_sequences: dict[tuple[str, str], str] | None = None
    if SEQUENCES_FILE in tree.annotations:
        available_sequences = {}
        for row in _iter_available_sequences(tree.path(SEQUENCES_FILE)):
            if isinstance(row, LeftOut):
                yield row
            else:
                available_sequences[row[0]] = row[1]
        for sequence_id, cell_description in available_sequences.items():
            if sequence_id not in sequences:
                yield LeftOut(cell_description, "an available sequence without a video on disk")
    else:
        yield Notice(
            f"{SEQUENCES_FILE} is not in {tree.root}, so missing sequences cannot be reported; current versions of "
            "nersemble-data download it"
        )
    for key in tree.annotations:
        if key != SEQUENCES_FILE and not re.fullmatch(rf"\d{{3}}/calibration/{CALIBRATION_FILE}", key, re.ASCII):
            yield Ignored(PurePosixPath(key).suffix)

    angles_by_participant: dict[str, dict[str, tuple[float, float]] | str] = {}
    for (participant, sequence), key_by_serial in sorted(sequences.items()):
        if participant not in angles_by_participant:
            angles_by_participant[participant] = _read_camera_angles(tree, participant)
        angles_or_reason = angles_by_participant[participant]
        if available_sequences is not None and (participant, sequence) not in available_sequences:
            yield from (LeftOut(key, f"{SEQUENCES_FILE} does not list its sequence") for key in key_by_serial.values())
        elif isinstance(angles_or_reason, str):
            yield from (LeftOut(key, angles_or_reason) for key in key_by_serial.values())
        else:
            yield from _choose_cameras(tree, participant, sequence, key_by_serial, angles_or_reason)


def parse_video_key(key: str) -> tuple[str, str, str] | None:
    """Return ``(participant, sequence, camera serial)`` from a video's key, or None if it does not fit the layout."""
    match PurePosixPath(key).parts:
        case (participant, "sequences", sequence, "images", name):
            serial = re.fullmatch(r"cam_(\d+)\.mp4", name, re.ASCII)
            if serial and re.fullmatch(r"\d{3}", participant, re.ASCII):
                return participant, sequence, serial.group(1)
    return None


def _choose_cameras(
    tree: Tree,
    participant: str,
    sequence: str,
    key_by_serial: Mapping[str, str],
    angles: Mapping[str, tuple[float, float]],
) -> Iterator[Entry]:
    """Yield a manifest entry for each of a sequence's most frontal cameras, and a :class:`LeftOut` for each other video.

    Args:
        tree: The dataset's files.
        participant: The participant's three-digit number.
        sequence: The sequence's name.
        key_by_serial: The key of each camera's video.
        angles: Each calibrated camera's ``(yaw, pitch)`` in degrees.
    """
    off_axis_by_serial = {serial: off_axis_deg(*angles[serial]) for serial in key_by_serial if serial in angles}

    # Rounding makes symmetric cameras tie, so that the serial number decides and not a rounding error.
    ranked_serials = sorted(off_axis_by_serial, key=lambda serial: (round(off_axis_by_serial[serial], 6), serial))
    for rank, serial in enumerate(ranked_serials):
        key = key_by_serial[serial]
        if off_axis_by_serial[serial] > _MAX_OFF_AXIS_DEG:
            yield LeftOut(key, _OFF_AXIS_REASON)
        elif rank >= _MAX_CAMERAS:
            yield LeftOut(key, _NOT_CHOSEN_REASON)
        else:
            yaw, pitch = angles[serial]

            # Adding 0.0 turns a rounded angle of -0.0 into 0.0.
            yield Clip(
                NERSEMBLE.name,
                f"{participant}/{sequence}/cam_{serial}",
                str(tree.path(key)),
                person_id=participant,
                licence=NERSEMBLE.licence,
                single_shot=True,
                labels=label_text(
                    sequence=sequence,
                    camera=serial,
                    camera_yaw_deg=round(yaw, 1) + 0.0,
                    camera_pitch_deg=round(pitch, 1) + 0.0,
                ),
            )
    for serial in sorted(set(key_by_serial) - set(off_axis_by_serial)):
        yield LeftOut(key_by_serial[serial], f"its camera is not in {CALIBRATION_FILE}")


def _read_camera_angles(tree: Tree, participant: str) -> dict[str, tuple[float, float]] | str:
    """Return the ``(yaw, pitch)`` in degrees of a participant's cameras by serial, or why they are unknown."""
    key = f"{participant}/calibration/{CALIBRATION_FILE}"
    if key not in tree.annotations:
        return (
            f"its participant has no calibration/{CALIBRATION_FILE}, which is needed to find the frontal cameras; "
            "download it"
        )
    try:
        matrices = json.loads(tree.path(key).read_text("utf-8-sig"))["world_2_cam"]
        return camera_angles({str(serial): np.asarray(matrix, np.float64) for serial, matrix in matrices.items()})
    except OSError, ValueError, KeyError, TypeError, AttributeError, RecursionError:
        return f"its participant's calibration/{CALIBRATION_FILE} cannot be used; download it again"


def _iter_available_sequences(path: Path) -> Iterator[tuple[tuple[str, str], str] | LeftOut]:
    """Yield ``((participant, sequence), description of its cell)`` for each sequence that is marked as downloadable.

    A row that cannot be used yields a :class:`LeftOut`.
    """
    seen_participants: set[str] = set()
    for row in csv_rows(path, SEQUENCES_FILE, ["ID"]):
        if isinstance(row, LeftOut):
            yield row
            continue
        line, cells = row
        id_text = cells.pop("ID")
        participant = id_text.zfill(3)
        if not re.fullmatch(r"\d{3}", participant, re.ASCII) or participant in seen_participants:
            reason = (
                "a participant that is listed twice"
                if participant in seen_participants
                else "a row whose ID is not a participant"
            )
            yield LeftOut(f"{SEQUENCES_FILE}:{line} {id_text[:80]}", reason)
            continue
        seen_participants.add(participant)

        # The table has one column per sequence, and both "x" and "m" count as downloadable. The two excluded columns
        # use marks too, but are not performances.
        for sequence, mark in cells.items():
            if mark in ("x", "m") and sequence not in ("BACKGROUND", "wears_glasses"):
                yield (participant, sequence), f"{SEQUENCES_FILE}:{line} {participant} {sequence}"
