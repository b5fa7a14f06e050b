"""How many compressed videos with a stock agency's mark across the face a build rejects, and how many clean ones."""

from collections import Counter
from collections.abc import Sequence
from itertools import cycle
from pathlib import Path

import numpy as np
from PIL import Image, ImageDraw, ImageFont
from rich.table import Table

from bench.filtering.composites import KEEP_REPLAYS
from bench.filtering.yields_programmes import Talker
from bench.filtering.yields_scenes import Layer, Scene, covered, scene_of
from faceloom.builder.recipe import BuildRecipe
from faceloom.curation.analysis.store.cache import AnalysisStore
from faceloom.curation.analysis.tools import FaceTools
from faceloom.curation.character.config import CensusConfig
from faceloom.curation.character.faces import FaceFinder
from faceloom.curation.clock import StepClock
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.overlays.overlay_search import choose_search_frames
from faceloom.curation.overlays.text_networks import LineFinder
from faceloom.curation.overlays.watermarks import WatermarkFinder
from faceloom.curation.pipeline.clip import VideoPipeline
from faceloom.video.frame_reader import FrameReader
from faceloom.video.mp4 import Mp4Writer
from faceloom.video.probe import probe
from faceloom.weights.models import model_path

_SETTINGS = (KEEP_REPLAYS, "measures={}", "occlusion.hands=false", "people.find=false")
_SEARCHES = {"search": (), "no search": ("overlays.watermarks=false",)}
_CLEAN_S, _CLEAN_CRFS = 4.0, (23, 32)
_VIDEOS, _SECONDS, _OPACITY, _CRF = 30, 3.0, 0.3, 26
_NAMES = (
    "Stockfilms",
    "PREVIEW",
    "clipharbour",
    "FOOTAGE 24",
    "motionbank.com",
    "© Reel Images",
    "SAMPLE",
    "vidmarket",
)
_COLOURS = (*[(255, 255, 255)] * 4, (220, 220, 220), (0, 0, 0), (255, 220, 0), (30, 90, 230))
_SLANTS_DEG = (0, 0, 0, 0, 15, 30, -30)
_SIZES = (0.15, 0.5)  # of the font, in heights of the face
_OFF_CENTRE = 0.3  # in the same


def tabulate_watermarks(talkers: Sequence[Talker], fonts: Sequence[Path], folder: Path) -> Table:
    """The verdicts on the marked videos, which are written to ``folder``, with the search and without it."""
    configs = {
        name: BuildRecipe("musubi", {"frames": 33}, overrides=[*_SETTINGS, *more]).make_config()
        for name, more in _SEARCHES.items()
    }
    tools = FaceTools.load(model_path("face_landmarker", "bench.yields"), configs["search"])

    def judge(path: Path) -> list[str]:
        clip, analysis, verdicts = Clip("bench", "a", str(path)), None, []
        for config in configs.values():
            store = AnalysisStore(clip.clip_id, clip.path, analysis)
            selection = VideoPipeline(clip, tools, config, StepClock(), store).select_windows(probe(clip.path))
            analysis = store.to_tables()
            verdicts.append(selection.rejected.rule if selection.rejected else "kept")
        return verdicts

    plain = {each: judge(write_scene(scene_of(each, _SECONDS), folder / "plain.mp4")) for each in talkers}
    fit = [talker for talker, (*_, without) in plain.items() if without == "kept"]
    table = Table("", *configs)
    random, marked = np.random.default_rng(0), []
    for number, talker, font in zip(range(_VIDEOS), cycle(fit), cycle(fonts)):
        scene, path = scene_of(talker, _SECONDS), folder / f"{number}_{Path(talker.path).stem}_{font.stem}.mp4"
        marked.append(judge(write_scene(scene, path, draw_mark(scene, font, random))))
        print(path.name, *marked[-1], flush=True)
    for name, rows in (("all with a mark", marked), ("without a mark", [plain[talker] for talker in fit])):
        counts = map(Counter, zip(*rows, strict=True))
        table.add_row(name, *(", ".join(f"{verdict} {n}" for verdict, n in each.items()) for each in counts))
    return table


def tabulate_false_alarms(videos: Sequence[Path], folder: Path) -> Table:
    """How many of the clean ``videos`` get a watermark from the search alone, as they are and compressed into ``folder``."""
    census = FaceFinder(model_path("face_landmarker", "bench.yields"), CensusConfig()).census
    detector = LineFinder(model_path("text_detection", "bench.yields"))
    alarms: Counter[str] = Counter()
    searched = 0
    for video in videos:
        probed = probe(str(video))
        times_s = probed.pts_s[probed.pts_s < probed.pts_s[0] + _CLEAN_S]
        even = np.s_[: probed.height // 2 * 2, : probed.width // 2 * 2]  # for x264
        frames = [np.ascontiguousarray(frame[even]) for frame in FrameReader(probed).frames(range(len(times_s)))]
        at = choose_search_frames(times_s)
        encodings = {"as they are": [frames[each] for each in at]}
        faces = [[face.box for face in census(view)] for view in encodings["as they are"]]
        if not all(faces):
            print(video.name, "is left out: it does not always show a face", flush=True)
            continue
        searched += 1
        scene = Scene(frames, round(1 / np.median(np.diff(times_s))), (0, 0, 0))
        for crf in _CLEAN_CRFS:
            path = write_scene(scene, folder / "clean.mp4", crf=crf)
            encodings[f"CRF {crf}"] = list(FrameReader(probe(str(path))).frames(at))
        for name, views in encodings.items():
            finder = WatermarkFinder(detector, times_s[at], faces)
            for view in views:
                finder.add(view)
            alarms[name] += bool(finder.watermarks)
            if finder.watermarks:
                print(video.name, name, flush=True)
    table = Table(f"{searched} clean videos", "false alarms")
    for name, num_alarms in alarms.items():
        table.add_row(name, str(num_alarms))
    return table


def draw_mark(scene: Scene, font: Path, random: np.random.Generator) -> tuple[Layer, float, float]:
    """A name of random colour, size and slant, and the left and top in px that lay it across the face."""
    x, y, face_px = scene.face
    name, letters = str(random.choice(_NAMES)), ImageFont.truetype(font, random.uniform(*_SIZES) * face_px)
    ink = Image.new("L", (round(letters.getlength(name) + letters.size), round(2 * letters.size)))
    ImageDraw.Draw(ink).text((ink.width / 2, ink.height / 2), name, 255, letters, "mm")
    ink = ink.rotate(random.choice(_SLANTS_DEG), Image.Resampling.BICUBIC, expand=True)
    pixels = np.full((ink.height, ink.width, 3), random.choice(_COLOURS), np.uint8)
    left, top = (x - ink.width / 2, y - ink.height / 2) + random.uniform(-_OFF_CENTRE, _OFF_CENTRE, 2) * face_px
    return Layer(pixels, np.asarray(ink, np.float32) * (_OPACITY / 255)), left, top


def write_scene(scene: Scene, path: Path, *marks: tuple[Layer, float, float], crf: int = _CRF) -> Path:
    """Compress ``scene`` under the ``marks`` to ``path``, and return that."""
    with Mp4Writer(str(path), scene.fps, iter(()), crf=crf, preset="veryfast") as writer:
        for frame in scene.frames:
            writer.add(covered(frame, *marks)[0])
    return path
