"""Whether expressions survive retargeting: the third table of bench.retarget.

Photos: a neutral and a smiling one of each person, named NUMBER_*.jpg. Tuning paired numbers of the same parity.
A driving clip is 12 frames of the neutral photo, then 37 of the smiling one. Each person whose mouth widens by 3 mm drives
six of the other parity. A smile arrives as the portrait's widening over the driving person's. A smiling portrait smiles
twice if it widens by over 2 % of that.
Rigid distances are compared with the portrait's, before the smile and over the whole clip.

Videos: each drives the first frame of the next. For the gaze, it begins at its largest turn, and drives a neutral photo, in
which the person looks into the lens. Its frames within 5° of that turn count. For the open mouth, the most closed quarter of
a video drives its most open frame, and is also the truth. For the travel, a video drives its first frame.
"""

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import numpy as np
from PIL import Image

from faceloom.landmarks.eyes import SHUT_EYE_THRESHOLD, measure_eye_opening
from faceloom.landmarks.face_reader import FaceReader
from faceloom.landmarks.geometry import CanonicalFace
from faceloom.landmarks.landmarker import Box
from faceloom.landmarks.mediapipe.backend import MediaPipeBackend, _transfer_motion_in_chunks, measure_centred_faces
from faceloom.landmarks.mouth import lip_gap_cm, mouth_aspect_ratio
from faceloom.landmarks.record import LandmarkRecord
from faceloom.landmarks.retargeting.gaze import measure_gaze
from faceloom.landmarks.retargeting.travel import add_head_translation
from faceloom.landmarks.smoothing import smooth
from faceloom.landmarks.topology import MOUTH_CORNERS

Person = tuple[LandmarkRecord, LandmarkRecord]
Figures = Iterator[tuple[str, float | np.ndarray]]


def read_people(neutral: Path, smiling: Path) -> dict[int, Person]:
    """Both faces of each person, by number."""
    folders = [sorted(folder.glob("[0-9]*_*.jpg")) for folder in (neutral, smiling)]
    with FaceReader("mediapipe", "bench.retarget") as reader:
        first, second = (
            [reader.still(np.asarray(Image.open(file).convert("RGB"))) for file in each] for each in folders
        )
    return {int(file.name.split("_")[0]): (a, b) for file, a, b in zip(folders[0], first, second, strict=True)}


def transfer(driving: LandmarkRecord, portrait: LandmarkRecord, canonical: CanonicalFace) -> np.ndarray:
    """The metric faces [T, 478, 3] that the backend projects."""
    motion, face = (measure_centred_faces(each, canonical)[0] for each in (driving, portrait))
    parts = _transfer_motion_in_chunks(motion, driving.blendshapes, face, portrait.blendshapes[0])
    return np.concatenate([points for _, points in parts])


def print_expressions(videos: list[LandmarkRecord], people: dict[int, Person], canonical: CanonicalFace) -> None:
    """Print the table. The mean of a row of yes and no is a share."""
    parts = []
    for at, (number, one) in enumerate(people.items()):
        others = [people[other] for other in np.roll(list(people), -at) if (other - number) % 2]
        parts.append(_measure_smiles(one, others[:6], canonical))
    parts += [_measure_pupils(video, face, canonical) for video in videos for face, _ in list(people.values())[:4]]
    parts += [_measure_video(videos[at - 1], other.frames(slice(1)), canonical) for at, other in enumerate(videos)]
    rows: defaultdict[str, list[float]] = defaultdict(list)
    for name, values in (row for part in parts for row in part):
        rows[name] += np.ravel(values).tolist()
    print(f"\n{'':<58}count    mean  median     max")
    for name, row in rows.items():
        if row:
            print(f"{name:<58}{len(row):5d}{np.mean(row):8.2f}{np.median(row):8.2f}{max(row):8.2f}")


def _lift(record: LandmarkRecord, canonical: CanonicalFace) -> np.ndarray:
    return measure_centred_faces(record, canonical)[0].points


def _measure_distance(faces: np.ndarray, a: int, b: int) -> np.ndarray:
    return np.asarray(np.linalg.norm(faces[..., a, :] - faces[..., b, :], axis=-1))


def _measure_smiles(person: Person, others: list[Person], canonical: CanonicalFace) -> Figures:
    def widen(faces: np.ndarray, portrait: LandmarkRecord) -> float:
        after, before = (_measure_distance(each[-1], *MOUTH_CORNERS) for each in (faces, _lift(portrait, canonical)))
        return float(after - before)

    names = ("points", "blendshapes", "pose", "found")
    both = replace(person[0], **{name: np.concatenate([getattr(each, name) for each in person]) for name in names})
    clip, own_cm = both.frames(np.repeat([0, 1], [12, 37])), widen(_lift(person[1], canonical), person[0])
    for neutral, smiling in others if own_cm >= 0.3 else ():
        faces, face = transfer(clip, neutral, canonical), _lift(neutral, canonical)[0]
        yield "80 % of a held smile arrives", widen(faces, neutral) >= 0.8 * own_cm
        yield "a smiling portrait smiles twice", widen(transfer(clip, smiling, canonical), smiling) > 0.02 * own_cm
        yield "share that arrives if all frames smile", widen(transfer(person[1], neutral, canonical), neutral) / own_cm
        yield "rigid distances before the smile, %", 100 * deviation(faces[:1], face, canonical.basis)
        yield "  over the clip", 100 * deviation(faces, face, canonical.basis)
        yield "  in the person's real smile", 100 * deviation(_lift(smiling, canonical), face, canonical.basis)


def _measure_pupils(video: LandmarkRecord, portrait: LandmarkRecord, canonical: CanonicalFace) -> Figures:
    yaw_deg = np.degrees(np.arcsin(measure_centred_faces(video, canonical)[0].pose[:, 0, 2]))
    order = np.roll(np.arange(len(video)), -int(np.abs(yaw_deg).argmax()))
    if abs(yaw_deg[order[0]]) >= 10:
        faces = transfer(video.frames(order), portrait, canonical)[np.abs(yaw_deg[order] - yaw_deg[order[0]]) < 5]
        off = measure_gaze(faces) - measure_gaze(_lift(portrait, canonical))
        yield "pupils off the lens after a turn of 10° or more, mm", 10 * np.median(np.linalg.norm(off, axis=2))


def _measure_video(video: LandmarkRecord, portrait: LandmarkRecord, canonical: CanonicalFace) -> Figures:
    own, size = _lift(video, canonical), (video.width, video.height)
    before, after = (measure_eye_opening(each, (1, 1)) for each in (own, transfer(video, portrait, canonical)))
    yield "shut lids are widened", (after > before + 1e-6)[before < SHUT_EYE_THRESHOLD]
    both = video.points, smooth(video).points
    before, after = (measure_eye_opening(each, size) for each in both)
    yield "smoothing opens shut lids", (after > before + 0.01)[before < SHUT_EYE_THRESHOLD]
    before, after = (mouth_aspect_ratio(each, *size) for each in both)
    yield "smoothing opens closed lips", (after > before + 0.01)[before < 0.03]
    order = lip_gap_cm(own).argsort()
    if np.ptp(lip_gap_cm(own)) > 1:
        closed = order[: len(order) // 4]
        faces = transfer(video.frames(closed), video.frames(order[-1:]), canonical)
        off = _measure_distance(faces, 2, 0) - _measure_distance(own[closed], 2, 0)
        yield "an open mouth, closed: upper lip off its place, mm", 10 * abs(off.mean())
    backend, true_px = MediaPipeBackend(canonical), video.points[..., :2] * size
    pinned_px = backend.onto(video, video.frames(slice(1))) * np.array(size, np.float32)
    moved_px = pinned_px.copy()
    add_head_translation(moved_px, video, np.arange(len(video)), backend, Box(0, 0, *size))
    for name, drawn in (("pinned", pinned_px), ("travelling", moved_px)):
        off = np.linalg.norm(drawn - true_px, axis=2).mean() / np.ptp(true_px[0, :, 1])
        yield f"a {name} head off its place, % of its height", 100 * off


def deviation(faces: np.ndarray, reference: np.ndarray, points: np.ndarray) -> float:
    """Mean over pairs of ``points`` of how far their mean distance is from the reference's, as a share of it."""
    upper = np.triu_indices(len(points), 1)
    total = np.zeros(len(upper[0]))
    for face in faces[:, points]:
        total += np.linalg.norm(face[upper[0]] - face[upper[1]], axis=1)
    wanted = np.linalg.norm(reference[points][upper[0]] - reference[points][upper[1]], axis=1)
    return float(np.abs(total / len(faces) / wanted - 1).mean())
