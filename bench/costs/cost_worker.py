"""The side of ``bench.cost`` that does the work, with the version of Faceloom in its own checkout.

    python -P cost_worker.py CONFIG [A.B=C ...]

Reads ``{"path": …, "dtype": null | "fp32" | "bf16"}`` a line on standard input, and answers each with a line. Without
``dtype`` it decides the video; with it, it makes the first sample.
"""

import json
import os
import sys
from dataclasses import replace
from functools import cache
from pathlib import Path
from typing import Any

import cv2
import numpy as np

from faceloom.config import load
from faceloom.curation.analysis.tools import FaceTools
from faceloom.curation.clock import StepClock
from faceloom.curation.config import CurationConfig
from faceloom.curation.crop.window import render_window
from faceloom.curation.extraction.finish import FlowTools, finish
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.pipeline.clip import VideoPipeline
from faceloom.shards.video import decode_video
from faceloom.video.probe import probe
from faceloom.weights.models import model_path


def main() -> None:
    """Answer until standard input ends."""
    answers = os.fdopen(os.dup(1), "w")
    os.dup2(2, 1)
    cv2.setNumThreads(1)
    config = load(CurationConfig, sys.argv[1], sys.argv[2:])
    tools = FaceTools.load(model_path("face_landmarker", "bench.cost"), config)
    print("{}", file=answers, flush=True)
    for line in sys.stdin:
        print(json.dumps(answer(config, tools, **json.loads(line))), file=answers, flush=True)


@cache
def flow_tools(dtype: str) -> FlowTools:
    """RAFT in this number format."""
    return FlowTools.load(load(CurationConfig, sys.argv[1], [*sys.argv[2:], f"flow.dtype={dtype}"]))


def answer(config: CurationConfig, tools: FaceTools, path: str, dtype: str | None = None) -> dict[str, Any]:
    """CPU seconds by step, and what came out."""
    clock = StepClock()
    pipeline = VideoPipeline(Clip("bench", Path(path).name, path), tools, config, clock)
    with clock.step("probe"):
        probed = probe(path)
    selection = pipeline.select_windows(probed)
    if dtype is None or not selection.chosen:
        verdict = selection.rejected.rule if selection.rejected else "kept"
        return {"cpu_s": clock.cpu_s, "verdict": verdict, "samples": len(selection.chosen)}
    chosen, clock = selection.chosen[0], StepClock()
    draft = pipeline.extract(chosen, clock)
    finish(draft, flow_tools(dtype), config, {}, clock)
    face_track, window = chosen.face_track, chosen.window
    shown = pipeline.get_reader(face_track.segment.probed).frames(
        face_track.sampling.indices[window.start : window.stop]
    )
    ideal = np.concatenate([render_window(frame, replace(window.crop, mode="release")) for frame in shown])
    video = draft.fields["video.mp4"]
    stored = np.concatenate(list(decode_video(video)))[: len(ideal)]
    return {"cpu_s": clock.cpu_s, "psnr_db": cv2.PSNR(stored, ideal), "kib": len(video) / 1024}


if __name__ == "__main__":
    main()
