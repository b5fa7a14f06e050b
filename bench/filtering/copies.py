"""Whether altered copies of clips are found, and what that costs among a million clips.

    python -m bench.copies --videos DIR      # real footage
    python -m bench.copies --clips 1000000   # synthetic signatures

Real footage: 8 s of the first videos are copied in seven ways: re-encoded at crf 35, at half size, trimmed to 55 % but at
least 2.8 s, mirrored, cropped, with bars, and all at once. All copies are compared with all originals and with other
spans of the videos. Matches between different videos are printed for you to check.

Synthetic clips: each person has ten clips from two sources. The bits of two people's faces agree as often as real ones
do. A tenth of the clips are copies, half of them mirrored, with up to four wrong bits per hash.

Exits 1 if fewer than 95 % of the copies are found.
"""

import argparse
import resource
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Sequence
from pathlib import Path

import cv2
import numpy as np
from rich.console import Console

from faceloom.curation.character.likeness import face_hash, signature
from faceloom.curation.manifest.clips import Clip
from faceloom.duplicates.copies import find_links
from faceloom.ingest.corpora.folder import entries
from faceloom.landmarks.geometry import CanonicalFace, metric_landmarks, read_geometry
from faceloom.landmarks.landmarker import Face, Landmarker
from faceloom.landmarks.record import BLENDSHAPES, POINTS, LandmarkRecord
from faceloom.shards.side_tables.signatures import LOOKS_PER_S, MIRRORED, MOTIONS, TURNED, Signature, Signatures
from faceloom.video.config import SampleVideoConfig
from faceloom.video.frame_reader import FrameReader
from faceloom.video.frame_times import in_span
from faceloom.video.probe import probe
from faceloom.video.sample_video import encode_sample
from faceloom.weights.models import model_path
from tests.shards.footage import BIASED

console = Console(highlight=False, width=None if sys.stdout.isatty() else 140)
_SPAN_S = 8.0
_LEAST_FRAMES = 17
"""2.8 s."""


def main() -> None:
    """Print what was found."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--videos", type=Path, metavar="DIR", help="folder of videos with one face each")
    parser.add_argument("--changed", type=int, default=20, metavar="N", help="videos to copy (default: %(default)s)")
    parser.add_argument("--clips", type=int, metavar="N", help="number of made-up clips instead")
    args = parser.parse_args()
    cv2.setNumThreads(1)
    if args.clips:
        sys.exit(0 if among_many(args.clips) else 1)
    if args.videos is None:
        parser.error("give --videos or --clips")
    sys.exit(0 if of_footage(args.videos, args.changed) else 1)


# --- copies of real footage ------------------------------------------------------------------------------------------


def _trimmed(frames: np.ndarray) -> np.ndarray:
    """A middle part: 55 %, but not less than the shortest clip that curation keeps."""
    count = min(len(frames), max(round(0.55 * len(frames)), _LEAST_FRAMES))
    start = min(round(0.23 * len(frames)), len(frames) - count)
    return frames[start : start + count]


def _mirrored(frames: np.ndarray) -> np.ndarray:
    return frames[:, :, ::-1]


def _cropped(frames: np.ndarray) -> np.ndarray:
    height, width = frames.shape[1:3]
    return frames[:, int(0.06 * height) : int(0.94 * height), int(0.1 * width) : int(0.95 * width)]


def _scaled(frames: np.ndarray) -> np.ndarray:
    return np.stack([cv2.resize(frame, None, fx=0.5, fy=0.5, interpolation=cv2.INTER_AREA) for frame in frames])


def _framed(frames: np.ndarray) -> np.ndarray:
    bar = frames.shape[1] // 6
    return np.pad(frames, ((0, 0), (bar, bar), (0, 0), (0, 0)))


CHANGES: dict[str, tuple[Callable[[np.ndarray], np.ndarray], int]] = {
    "re-encoded": (lambda frames: frames, 35),
    "scaled": (_scaled, 20),
    "trimmed": (_trimmed, 20),
    "mirrored": (_mirrored, 20),
    "cropped": (_cropped, 20),
    "with bars": (_framed, 20),
    "all at once": (lambda frames: _framed(_scaled(_cropped(_mirrored(_trimmed(frames))))), 33),
}
"""What is done to the frames, and x264's ``crf``."""


def of_footage(folder: Path, most: int) -> bool:
    """Copy the first ``most`` videos, look for copies among all clips, and print how many were found. False if too few."""
    task_file = model_path("face_landmarker", "bench.copies")
    landmarker, canonical = Landmarker(task_file), read_geometry(task_file)
    names: list[tuple[str, str]] = []
    signatures: list[Signature] = []

    def add(name: str, change: str, frames: np.ndarray) -> bool:
        seen = _signature(frames, landmarker, canonical)
        if seen is not None:
            names.append((name, change))
            signatures.append(seen)
        return seen is not None

    copied = 0
    for clip in (entry for entry in entries(folder) if isinstance(entry, Clip)):
        for start_s in np.arange(0, max(1.0, probe(clip.path).duration_s - _SPAN_S / 2), 1.25 * _SPAN_S):
            name = f"{Path(clip.path).name} from {start_s:.0f} s"
            frames = _frames(clip.path, start_s)
            if len(frames) < _LEAST_FRAMES or not add(name, "", frames) or start_s or copied == most:
                continue
            copied += 1
            # The copies show moments halfway between those that the original is known by.
            between = _frames(clip.path, 0.5 / LOOKS_PER_S)
            for change, (edit, crf) in CHANGES.items():
                if not add(name, change, _encoded(edit(between), crf)):
                    console.print(f"  no face: {name}, {change}")
    together = Signatures(
        np.concatenate([s.faces for s in signatures]),
        np.concatenate([s.motion for s in signatures]),
        np.cumsum([0, *(len(s.faces) for s in signatures)]),
        {},
    )
    began = time.process_time()
    links = find_links(together, np.arange(len(names)))
    spent = time.process_time() - began
    found = Counter(names[max(link[:2])][1] for link in links if _of_one(names, *link[:2]))
    made = Counter(change for _, change in names if change)
    for change, count in made.items():
        console.print(f"{change:12} {found[change]} of {count} copies found")
    originals = sum(not change for _, change in names)
    console.print(f"{originals} clips, {originals * (originals - 1) // 2} pairs of them, {spent:.1f} CPU seconds")
    for link in links:
        (one, change), (other, others) = names[link.a], names[link.b]
        if one != other and not change and not others:
            console.print(f"  the same? {one} and {other}")
    return sum(found.values()) >= 0.95 * sum(made.values())


def _of_one(names: Sequence[tuple[str, str]], a: int, b: int) -> bool:
    """Whether a link is one of an original and its copy."""
    return names[a][0] == names[b][0] and names[min(a, b)][1] == ""


def _frames(path: str, start_s: float) -> np.ndarray:
    """The frames of a span, six a second, at most 720 px high and wide."""
    probed = probe(path)
    span = in_span(probed.pts_s, start_s, start_s + _SPAN_S)
    times_s = probed.pts_s[span]
    wanted = np.searchsorted(times_s, np.arange(times_s[0], times_s[-1], 1 / LOOKS_PER_S))
    scale = min(1.0, 720 / min(probed.width, probed.height))
    size = round(probed.width * scale), round(probed.height * scale)
    frames = FrameReader(probed).frames(span[wanted])
    return np.stack([cv2.resize(frame, size, interpolation=cv2.INTER_AREA) for frame in frames])


def _encoded(frames: np.ndarray, crf: int) -> np.ndarray:
    height, width = (side // 2 * 2 for side in frames.shape[1:3])
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder) / "copy.mp4"
        settings = SampleVideoConfig(crf=crf, preset="veryfast")
        path.write_bytes(encode_sample(np.ascontiguousarray(frames[:, :height, :width]), LOOKS_PER_S, None, settings))
        return np.stack([*FrameReader(probe(str(path))).frames(np.arange(len(frames)))])


def _signature(frames: np.ndarray, landmarker: Landmarker, canonical: CanonicalFace) -> Signature | None:
    """The signature of the largest face; None if it is seen in less than 70 % of the frames."""
    height, width = frames.shape[1:3]
    points = np.full((len(frames), POINTS, 3), np.nan, np.float32)
    blendshapes = np.full((len(frames), BLENDSHAPES), np.nan, np.float32)
    hashes: dict[int, int] = {}
    face: Face | None = None
    for i, frame in enumerate(frames):
        face = face and landmarker.follow(frame, face.box)
        if face is None:
            face = max(landmarker.faces(frame, (0, 0, width, height)), key=lambda each: each.box.area, default=None)
        if face is not None:
            points[i], blendshapes[i] = face.points, face.blendshapes
            hashes[i] = face_hash(frame, face)
        elif i == LOOKS_PER_S and not hashes:
            return None
    found = np.isfinite(points[:, 0, 0])
    if found.mean() < 0.7:
        return None
    pose = metric_landmarks(points, width, height, canonical).pose
    record = LandmarkRecord(points, blendshapes, pose, found, width, height)
    times_s = (np.arange(len(frames)) + 0.5) / LOOKS_PER_S
    # Each of the others is now in the middle of its look, where rounding moves none to the look before.
    times_s[0] = 0
    return signature(hashes, record, times_s, {})


# --- copies among a million made-up clips ----------------------------------------------------------------------------

_LOOKS, _CLIPS_PER_SOURCE, _SOURCES_PER_PERSON, _CHUNK = 30, 5, 2, 20_000


def among_many(clips: int) -> bool:
    """Look for the copies among ``clips`` made-up clips of 5 s, and print how many were found. False if too few."""
    with tempfile.TemporaryDirectory() as folder:
        faces = np.memmap(Path(folder) / "faces", np.uint64, "w+", shape=(clips, _LOOKS))
        motion = np.memmap(Path(folder) / "motion", np.int8, "w+", shape=(clips, _LOOKS, MOTIONS))
        random = np.random.default_rng(0)
        for start in range(0, clips, _CHUNK):
            _make_up(random, faces[start : start + _CHUNK], motion[start : start + _CHUNK])
        copies = np.arange(0, clips, 10)
        originals = (copies + clips // 2 + 5) % clips
        for start in range(0, len(copies), _CHUNK):
            _copy(random, faces, motion, originals[start : start + _CHUNK], copies[start : start + _CHUNK])
        numbers = np.arange(clips + 1)
        signatures = Signatures(
            np.asarray(faces).reshape(-1), np.asarray(motion).reshape(-1, MOTIONS), numbers * _LOOKS, {}
        )
        before, began = _memory_gib(), time.process_time()
        links = find_links(signatures, numbers[:-1] // _CLIPS_PER_SOURCE)
        spent, after = time.process_time() - began, _memory_gib()
    pairs = {(link.a, link.b) for link in links}
    true = {(min(pair), max(pair)) for pair in zip(copies.tolist(), originals.tolist(), strict=True)}
    console.print(
        f"{clips:,} clips: {len(pairs & true):,} of {len(true):,} copies found, {len(pairs - true):,} other pairs; "
        f"{spent:,.0f} CPU seconds; at most {after:.1f} GiB, of which {before:.1f} GiB before"
    )
    return len(pairs & true) >= 0.95 * len(true)


def _memory_gib() -> float:
    """The most memory that this process has had."""
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 2**20


def _make_up(random: np.random.Generator, faces: np.ndarray, motion: np.ndarray) -> None:
    """Fill in clips of people who each appear in ten of them, from two sources."""
    clips = len(faces)
    per_person = _CLIPS_PER_SOURCE * _SOURCES_PER_PERSON
    people = random.random((-(-clips // per_person), 64), np.float32) < BIASED
    usual = np.packbits(people, axis=1).view(np.uint64)[:, 0].repeat(per_person)[:clips]
    # Some faces hardly move, and others change in every fourth bit. Half of what has changed lasts until the next look.
    lively = random.integers(2, 6, clips)
    changed = np.zeros(clips, np.uint64)
    for look in range(_LOOKS):
        some = random.integers(0, 1 << 64, (6, clips), np.uint64)
        new = np.bitwise_and.reduce(np.where(np.arange(5)[:, None] < lively, some[1:], ~np.uint64(0)), axis=0)
        changed = changed & some[0] | new & ~some[0]
        faces[:, look] = usual ^ changed
    moved = np.cumsum(4 * random.standard_normal(motion.shape, np.float32), axis=1)
    motion[:] = np.clip(moved - moved.mean(axis=1, keepdims=True), -120, 120)


def _copy(
    random: np.random.Generator, faces: np.ndarray, motion: np.ndarray, originals: np.ndarray, copies: np.ndarray
) -> None:
    """Make clips ``copies`` show the ``originals``, half of them mirrored, with up to four wrong bits in each look."""
    copied, moved = faces[originals], motion[originals].astype(np.int16)
    for _ in range(4):
        copied ^= np.uint64(1) << random.integers(0, 64, copied.shape, np.uint64)
    moved += random.integers(-2, 3, moved.shape, np.int16)
    copied[::2] ^= MIRRORED
    moved[::2, :, TURNED] *= -1
    faces[copies], motion[copies] = copied, moved


if __name__ == "__main__":
    main()
