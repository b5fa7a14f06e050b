"""Whether `faceloom pairs` keeps one motion on two faces, and rejects copies, delays and other people.

    python -m bench.pairs --videos DIR...

The first 2.5 s of each video are used at 24 fps, if they show a face of at least 64 px. True pairs need no model: each
video's motion is put on a frame of the next. That face's landmarks are moved as by `faceloom landmarks retarget`, and the
image is warped with them (``wearing.py``). So the face gets the other's expression and head turns, but no new teeth
or wrinkles, and the hair follows the face. A video model may follow a motion less closely, or later. Copies are
compressed at crf 35 or 23, shrunk to 40 %, mirrored, recoloured or cropped by a seventh.

Exits 1 if fewer than 95 % are classified correctly.
"""

import argparse
import itertools
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

import cv2
import numpy as np

from bench.filtering.wearing import worn_by
from faceloom.errors import UserError
from faceloom.evaluation.footage import Footage, of_file, of_frames
from faceloom.evaluation.pairing.agreement import compare
from faceloom.evaluation.pairing.config import PairsConfig
from faceloom.evaluation.pairing.runner import decide
from faceloom.evaluation.pairing.view import FPS, View, view
from faceloom.evaluation.track import FaceTrack, FaceTracker, track_of
from faceloom.landmarks.extract import extract
from faceloom.landmarks.geometry import CanonicalFace, read_geometry
from faceloom.landmarks.landmarker import Landmarker
from faceloom.landmarks.record import LandmarkRecord
from faceloom.video.config import SampleVideoConfig
from faceloom.video.errors import VideoError
from faceloom.video.sample_video import encode_sample
from faceloom.weights.models import model_path

LINES = 480
"""Larger pictures are shrunk to so many lines, or columns."""
FACE_PX = 64
"""Smallest face, as in curation."""
SHIFTS = (3, -3, 5, 12)
"""Frames, of 24 a second."""


def _graded(frames: np.ndarray) -> np.ndarray:
    """Brighter, warmer, with more contrast."""
    light = (frames / 255.0) ** 0.75 * [1.1, 1.0, 0.8]
    return (np.clip((light - 0.5) * 1.25 + 0.5, 0, 1) * 255).astype(np.uint8)


def _resized(frames: np.ndarray) -> np.ndarray:
    return np.stack([cv2.resize(frame, None, fx=0.4, fy=0.4, interpolation=cv2.INTER_AREA) for frame in frames])


def _cropped(frames: np.ndarray) -> np.ndarray:
    height, width = frames.shape[1:3]
    return frames[:, int(0.06 * height) : int(0.94 * height), int(0.1 * width) : int(0.95 * width)]


COPIES: dict[str, tuple[Callable[[np.ndarray], np.ndarray], int]] = {
    "re-encoded": (lambda frames: frames, 35),
    "resized": (_resized, 23),
    "mirrored": (lambda frames: frames[:, :, ::-1], 23),
    "graded": (_graded, 23),
    "cropped": (_cropped, 23),
}
"""What is done to the frames, and x264's ``crf``."""


@dataclass
class Clip:
    """The beginning of a video."""

    name: str
    frames: np.ndarray
    record: LandmarkRecord
    seen: View


def main() -> None:
    """Print how many pairs of each kind are decided rightly, and every wrong decision."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument(
        "--videos", type=Path, nargs="+", required=True, metavar="DIR", help="folders of videos, each of another person"
    )
    parser.add_argument("--seconds", type=float, default=2.5, help="used of each video (default: %(default)s)")
    args = parser.parse_args()
    cv2.setNumThreads(1)
    task_file = model_path("face_landmarker", "bench.pairs")
    landmarker, canonical = Landmarker(task_file), read_geometry(task_file)
    began = time.process_time()
    right = total = 0
    with FaceTracker(task_file) as faces:
        clips = list(read_clips(args.videos, args.seconds, landmarker, canonical))
        if len(clips) < 2:
            sys.exit(
                "fewer than two videos show a face long enough; name folders with more, or use less of each (--seconds)"
            )
        kinds: dict[str, list[tuple[str, bool]]] = {}
        for kind, names, one, other in pairs_of(clips, faces, canonical):
            statistics = compare(one, other)
            verdict = decide(statistics, PairsConfig())
            kept = verdict["outcome"] == "kept"
            kinds.setdefault(kind, []).append((str(verdict.get("rule")), kept == kind.startswith("one motion, two")))
            if not kinds[kind][-1][1]:
                told = ", ".join(f"{name} {value:.2f}" for name, value in statistics.items() if value is not None)
                print(
                    f"  wrong: {names}, {kind}: {verdict['outcome']} {verdict.get('rule') or ''} ({told})", flush=True
                )
    for kind, found in kinds.items():
        rules = sorted({rule for rule, _ in found} - {"None"})
        print(f"{kind:36} {sum(ok for _, ok in found):4} of {len(found):4}  {', '.join(rules)}")
        right, total = right + sum(ok for _, ok in found), total + len(found)
    share = np.mean([np.mean([ok for _, ok in found]) for found in kinds.values()])
    print(
        f"{right} of {total} decided rightly, {share:.1%} on average over the kinds; {len(clips)} videos, "
        f"{time.process_time() - began:.0f} CPU seconds"
    )
    sys.exit(0 if share >= 0.95 else 1)


def read_clips(folders: list[Path], seconds: float, landmarker: Landmarker, canonical: CanonicalFace) -> Iterator[Clip]:
    """The beginnings of all videos that show a face there."""
    for path in sorted(path for folder in folders for path in folder.iterdir() if path.is_file()):
        try:
            frames = np.stack([_small(frame) for frame in of_file(path, FPS, round(seconds * FPS))])
            record = extract(frames, landmarker, canonical)
        except VideoError:
            continue
        except UserError:
            record = None
        if (
            record is None
            or len(frames) < round(seconds * FPS)
            or record.found.mean() < 0.9
            or _face_px(record) < FACE_PX
        ):
            print(f"  left out: {path.name} does not show a face of {FACE_PX} px for {seconds:g} s", flush=True)
            continue
        yield Clip(path.stem, frames, record, view(of_frames(frames, FPS), _Known(track_of(record, canonical))))


def pairs_of(clips: list[Clip], faces: FaceTracker, canonical: CanonicalFace) -> Iterator[tuple[str, str, View, View]]:
    """Kind of the pair, its name, and both its videos."""
    for clip, person in zip(clips, clips[1:] + clips[:1], strict=True):
        number = int(np.flatnonzero(person.record.found)[0])
        face = person.record.frames(slice(number, number + 1))
        worn = encoded(np.stack(list(worn_by(person.frames[number], face, clip.record, canonical))), 23)
        seen = view(of_frames(worn, FPS), faces)
        names = f"{clip.name} on {person.name}"
        yield "one motion, two faces", names, seen, clip.seen
        for shift in SHIFTS:
            later, earlier = ((seen, worn), (clip.seen, clip.frames))[:: 1 if shift > 0 else -1]
            cut = view(of_frames(later[1][abs(shift) :], FPS), _Known(later[0].face, abs(shift)))
            yield f"the same, {abs(shift)} frames apart", names, cut, earlier[0]
        yield "the face that wears it, and itself", names, seen, person.seen
        for kind, (change, crf) in COPIES.items():
            copy = view(of_frames(encoded(change(clip.frames), crf), FPS), faces)
            yield f"one clip, {kind}", clip.name, copy, clip.seen
    for one, other in itertools.combinations(clips, 2):
        yield "two people", f"{one.name} and {other.name}", one.seen, other.seen


class _Known(FaceTracker):
    """Knows the face of a video, which begins ``offset`` frames into one that was tracked."""

    def __init__(self, face: FaceTrack, offset: int = 0) -> None:
        self._face, self._offset = face, offset

    def track(self, footage: Footage) -> FaceTrack:
        for _ in footage:
            pass
        return self._face.read(self._offset, len(footage))


def encoded(frames: np.ndarray, crf: int) -> np.ndarray:
    """``frames`` after compression."""
    height, width = (side // 2 * 2 for side in frames.shape[1:3])
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder) / "video.mp4"
        settings = SampleVideoConfig(crf=crf, preset="veryfast")
        path.write_bytes(encode_sample(np.ascontiguousarray(frames[:, :height, :width]), int(FPS), None, settings))
        return np.stack(list(of_file(path, FPS)))


def _face_px(record: LandmarkRecord) -> float:
    """Median height of the face."""
    y = record.points[record.found, :, 1] * record.height
    return float(np.median(y.max(axis=1) - y.min(axis=1)))


def _small(frame: np.ndarray) -> np.ndarray:
    scale = min(1.0, LINES / min(frame.shape[:2]))
    return cv2.resize(frame, None, fx=scale, fy=scale, interpolation=cv2.INTER_AREA) if scale < 1 else frame


if __name__ == "__main__":
    main()
