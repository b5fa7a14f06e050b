"""How often combing is found in videos, and in combed versions of them.

    python -m bench.combing ~/footage/*.mp4
    python -m bench.combing --crf 23 ~/footage/*.mp4

The first form examines every frame, and names the files in which it would change any. The second interlaces, shifts and
telecines the first 100 frames of each file, at most 720 px high, and compresses them as progressive H.264. It counts the
combed frames that are repaired, and the repeats of telecine that are found. To compare, it counts the combed frames
that FFmpeg's idet calls interlaced.
"""

import argparse
from collections import Counter
from pathlib import Path
from tempfile import TemporaryDirectory

import av
import cv2
import numpy as np

from faceloom.curation.analysis.interlacing import detect_interlacing_around
from faceloom.video.errors import VideoError
from faceloom.video.fields import build_filter_graph, drain_filter_graph
from faceloom.video.frame_reader import FrameReader
from faceloom.video.probe import Probe, probe
from tests.combs import find_segments, pair_fields, weave
from tests.videos import write


def _letters(probed: Probe) -> str:
    return probed.combing.letters if probed.combing else "." * len(probed.pts_s)


def ask_idet(path: Path) -> np.ndarray:
    """Whether idet calls each frame interlaced, judged by itself."""
    with av.open(str(path)) as container:
        frames = [*container.decode(video=0)]
    graph = build_filter_graph(frames[0], "idet")
    for frame in frames:
        graph.push(frame)
    graph.push(None)
    return np.isin(
        [each.metadata["lavfi.idet.single.current_frame"] for each in drain_filter_graph(graph)], ["tff", "bff"]
    )


def count_changes(probed: Probe) -> Counter[str]:
    """The frames of a file by their letter."""
    return Counter(_letters(detect_interlacing_around(probed, [0, len(probed.pts_s)])))


def count_hits(probed: Probe, crf: int, bottom_first: bool) -> Counter[str]:
    """The combed frames in three versions of a file, and how many are found."""
    size = [int(side * min(1, 720 / probed.height)) // 2 * 2 for side in (probed.width, probed.height)]
    frames = FrameReader(probed).frames(range(min(100, len(probed.pts_s))))
    pictures = np.stack([cv2.resize(frame, size) for frame in frames])
    counts: Counter[str] = Counter()
    for kind in "interlaced", "shifted", "telecine":
        pairs = pair_fields(kind, len(pictures))
        with TemporaryDirectory() as folder:
            woven = weave(pictures, pairs, bottom_first)
            path = write(Path(folder, "x.mp4"), woven, rate=30, gop=250, options={"crf": str(crf), "threads": "1"})
            letters = np.array([*_letters(find_segments(path)[0].probed)])
            by_idet = ask_idet(path)
        combed, repeats = pairs[:, 0] != pairs[:, 1], np.diff(pairs[:, 0], prepend=-1) == 0
        marks = {
            kind: combed,
            f"{kind} found": combed & (letters != "."),
            f"{kind} by idet": combed & by_idet,
            "repeats": repeats,
        }
        marks |= {"repeats found": repeats & (letters == "r"), "false repeats": ~repeats & (letters == "r")}
        counts.update({name: int(marked.sum()) for name, marked in marks.items()})
    return counts


def main() -> None:
    """Print the counts of each file, and their sum."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("videos", nargs="+")
    parser.add_argument("--crf", type=int, help="comb the videos, and compress them with this quality")
    given = parser.parse_args()
    total: Counter[str] = Counter()
    for number, path in enumerate(given.videos):
        try:
            probed = probe(path)
            counts = count_changes(probed) if given.crf is None else count_hits(probed, given.crf, number % 2 == 1)
        except VideoError as error:
            print(error)
            continue
        total.update(counts, files=1)
        if counts.keys() != {"."}:
            print(path, dict(counts))
    print("all", dict(total))


if __name__ == "__main__":
    main()
