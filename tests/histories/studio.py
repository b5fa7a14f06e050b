"""The real commands on a folder of tiny videos, with workers in this process that remember their results.

Every take shows the same man, so the networks remember most answers. Its last frames have its number as a grey patch, so a
video says which take it is from, whatever the product believes.
"""

import io
from contextlib import redirect_stderr, redirect_stdout
from dataclasses import replace
from functools import cache
from pathlib import Path
from types import SimpleNamespace

import av
import numpy as np
import ray

import faceloom
from faceloom import cli
from faceloom.building import _audit_page
from faceloom.curation import run as curating
from faceloom.curation._lengths import LengthReader
from faceloom.curation.demo_man import CLOSE_UP, man
from faceloom.curation.exports.cutting import ClipCutter
from faceloom.curation.exports.run import ExportRunner
from faceloom.curation.footage._length import local_length_s
from faceloom.curation.footage.sample_video import SampleVideoConfig, encode_sample
from faceloom.curation.workers import FaceWork, FlowWork
from faceloom.shards._format.decisions import Decision, append_decisions
from faceloom.shards._format.places import place_of, read_samples
from faceloom.storage.transfers import StorageConfig

TAKES = range(6)
SETTINGS = {
    "flow.model": "none",
    "face.encoder": "none",
    "run.block_clips": 2,
    "copies.keep": "all",  # the takes differ only in their patches
    "overlays.find": False,
    "sample_video.preset": "ultrafast",
    "character.min_face_px": 40,
    "motion.max_roll_deg": 40,
}
_CONNECTING = "building._setup building._exporting building._update building._decisions.cutting curation._repair.run"
_decided, _workers = {}, {}


@cache
def film(take):
    frames = man()[0][::2, *CLOSE_UP].copy()
    frames[53:, 36:60, :20] = 60 + 30 * take
    return encode_sample(frames, 14, None, SampleVideoConfig(crf=0, preset="ultrafast"))


@cache
def recognise(video):
    with av.open(io.BytesIO(video)) as container:
        *_, last = container.decode(video=0)
    return round((np.median(last.to_ndarray(format="rgb24", width=144, height=96)[44:52, 2:8]) - 60) / 30)


def work_here(patch):
    """Replace Ray, and leave out the audit page, which would take most of the time."""
    patch.delenv("RAY_ADDRESS", raising=False)
    for module in _CONNECTING.split():
        patch.setattr(f"faceloom.{module}.connect", lambda _: {"CPU": 2.0})
    patch.setattr("os.fsync", lambda _: None)
    patch.setattr(ray, "get", lambda value: value)
    patch.setattr(ray, "shutdown", lambda: None)
    patch.setattr(_audit_page, "update_page", lambda *_: None)
    patch.setattr(LengthReader, "_of_files", lambda _, paths: [local_length_s(path, 90) for path in paths])
    patch.setattr(curating, "write_block", SimpleNamespace(remote=curating.write_block._function))
    patch.setattr(curating.Runner, "_measure_service", lambda _: None)
    patch.setattr(curating.Runner, "engine", lambda runner: SimpleNamespace(run=lambda: _curate(runner)))
    patch.setattr(ExportRunner, "_engine", lambda runner, _: SimpleNamespace(run=lambda: _export(runner)))


def _curate(runner):
    for block, clips in runner._blocks():
        decisions, samples = zip(*(each for clip in clips for each in _recall(runner, clip)), strict=True)
        runner.committed(block, runner.write(block, list(decisions), list(filter(None, samples))))


def _recall(runner, clip):
    if runner._earlier is not None or not Path(clip.path).exists():
        return _decide(runner, clip)
    key = replace(clip, path=""), Path(clip.path).read_bytes(), runner._plan.record.config_fingerprint
    if key not in _decided:
        _decided[key] = _decide(runner, clip)
    return [(replace(each, clip=replace(each.clip, path=clip.path)), fields) for each, fields in _decided[key]]


def _decide(runner, clip):
    if (key := runner._plan.record.config_fingerprint) not in _workers:
        _workers[key] = FaceWork(runner._plan.config), FlowWork(runner._plan.config)
    faces, flow = _workers[key]
    faces._earlier = runner._earlier
    (first, draft), *others = faces.decide(clip)
    drafts = [(replace(first, _analysis=faces._analysis), draft), *others]
    return [flow.finish(*each) if each[1] else each for each in drafts]


def _export(runner):
    plan = runner._plan
    cutter = ClipCutter(
        str(plan.dataset), str(plan.out), plan.target, plan.record.lengths, StorageConfig(), plan.shapes
    )
    for part, clips in plan.blocks_left():
        runner.write(part, [cutter.cut(clip)[0] for clip in clips], [])


class Studio:
    def __init__(self, folder):
        self.footage, self.out = folder / "talks", folder / "out"
        self.dataset, self.export = self.out / "dataset", self.out / "export"
        self.footage.mkdir()

    def put(self, name, take):
        (self.footage / f"{name}.mp4").write_bytes(film(take))

    def build(self, settings=None, out=None, **options):
        options = {"target": "musubi", "frames": 65, "size": "144x96", "caption": "plain", "quiet": True} | options
        return faceloom.build(self.footage, out or self.out, settings=SETTINGS | (settings or {}), **options)

    def run(self, command, *arguments):
        """The exit code and the output."""
        with redirect_stdout(told := io.StringIO()), redirect_stderr(told):
            try:
                cli.main([command, str(self.out), *map(str, arguments)])
            except SystemExit as end:
                return int(end.code or 0), told.getvalue()
        return 0, told.getvalue()

    def decide(self, action, take, text=None):
        """As the review page does it, for the newest sample of ``take``."""
        *_, key = (each["__key__"] for each in self._read("stored") if recognise(each["video.mp4"]) == take)
        (row,) = (row for row in read_samples(self.dataset).to_pylist() if row["clip_id"] == key)
        append_decisions(self.dataset, [Decision(action=action, of="clip", text=text, places=[place_of(row, key)])])

    def trained(self):
        """The take and the prompt of each sample that training gets."""
        return sorted((recognise(each["video.mp4"]), each["meta.json"]["prompt"]) for each in self._read("training"))

    def stored(self):
        """The takes in all tars, and anywhere in the export."""
        videos = [*(each["video.mp4"] for each in self._read("stored")), *map(Path.read_bytes, self.out.rglob("*.mp4"))]
        return set(map(recognise, videos))

    def exported(self):
        videos = self.export.glob("videos/*.mp4")
        return sorted((recognise(each.read_bytes()), each.with_suffix(".txt").read_text()) for each in videos)

    def _read(self, scope):
        opened = faceloom.open(self.out)
        return [opened.sample(key) for key in opened.samples(["clip_id"], scope=scope)["clip_id"].to_pylist()]
