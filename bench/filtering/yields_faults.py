"""The clips for musubi-tuner that a build takes from scenes with a known fault, and how many of them show it."""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path

import numpy as np
from rich.table import Table

from bench.filtering import yields_overlays as overlays
from bench.filtering import yields_people as people
from bench.filtering.composites import KEEP_REPLAYS
from bench.filtering.yields_programmes import Talker, written
from bench.filtering.yields_scenes import Marked, Scene, covered, scene_of
from faceloom.builder.recipe import BuildRecipe
from faceloom.curation.analysis.store.cache import AnalysisStore
from faceloom.curation.analysis.tools import FaceTools
from faceloom.curation.clock import StepClock
from faceloom.curation.config import CurationConfig
from faceloom.curation.crop.window import CropWindow
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.pipeline.clip import VideoPipeline
from faceloom.video.probe import probe
from faceloom.weights.models import model_path

CHECKS_OFF = (
    "overlays.find=false",
    "edits.find=false",
    "quality.max_colour_jump=null",
    "character.max_passer_share=null",
    "character.silhouettes=false",
)
"""All at once, because one check often catches what another is for: a passer can look like a wipe."""
_ONE_CLIP_S, _PASSER_S = 6.0, 7.5  # the second leaves room for a clip after the passer

_ALONE: dict[str, Callable[[Scene], Iterator[Marked]]] = {
    "clean": lambda scene: map(covered, scene.frames),
    "subtitles": overlays.subtitles,
    "logo": overlays.logo,
    "banner": overlays.banner,
    "flying-title": overlays.flying_title,
    "slide": overlays.slide,
    "moving-inset": overlays.moving_inset,
    "filler": overlays.filler,
    "still-photo": people.still_photo,
}
_PASSERS = {"passer-behind": people.passer_behind, "passer-in-front": people.passer_in_front}
_WITH_ANOTHER = {"dark-heads": people.dark_heads, **_PASSERS}
KINDS = (*_ALONE, *_WITH_ANOTHER)


@dataclass
class Tally:
    """The largest share of each clip's picture that the fault takes, and the ``rules`` that left scenes without a clip."""

    shares: list[float] = field(default_factory=list)
    rules: Counter[str] = field(default_factory=Counter)

    def cells(self) -> list[str]:
        """Clips, faulty clips with the largest share, and rules."""
        faulty = sum(share > 0 for share in self.shares)
        worst = f" ({100 * max(self.shares):.1f} %)" if faulty else ""
        return [str(len(self.shares)), f"{faulty}{worst}", ", ".join(f"{rule} {n}" for rule, n in self.rules.items())]


def faults_table(talkers: Sequence[Talker], folder: Path, kinds: Sequence[str], count: int) -> Table:
    """A row for each of the ``kinds``, made of ``count`` of the ``talkers``. Videos are written to ``folder``.

    Wide pictures are taken first, because they leave a crop a choice. There must be two talkers.
    """
    configs = {
        name: BuildRecipe("musubi", overrides=[KEEP_REPLAYS, *more]).make_config()
        for name, more in (("on", ()), ("off", CHECKS_OFF))
    }
    tools = FaceTools.load(model_path("face_landmarker", "bench.yields"), configs["on"])
    sizes = {talker: probe(talker.path) for talker in talkers}
    tallies = {kind: {name: Tally() for name in configs} for kind in kinds}
    for talker in sorted(talkers, key=lambda each: sizes[each].width <= sizes[each].height)[:count]:
        others = (each for each in talkers if each is not talker)
        with_most_body = max(others, key=lambda each: (sizes[each].height - each.face[1]) / each.face[2])
        scene, other = scene_of(talker, _PASSER_S), scene_of(with_most_body, 2)
        for kind in tallies:
            path = folder / f"{kind}_{Path(talker.path).stem}.mp4"
            count_clips(made(kind, scene, other), scene.fps, path, tools, configs, tallies[kind])
    table = Table("", *(f"{name}: {column}" for name in configs for column in ("clips", "faulty", "no clip")))
    for kind, row in tallies.items():
        table.add_row(kind, *(cell for tally in row.values() for cell in tally.cells()))
    return table


def made(kind: str, scene: Scene, other: Scene) -> Iterator[Marked]:
    """As much of ``scene`` as one clip needs, with the fault ``kind``. Further people are cut out of ``other``."""
    scene = replace(scene, frames=scene.frames[: round((_PASSER_S if kind in _PASSERS else _ONE_CLIP_S) * scene.fps)])
    return (_ALONE.get(kind) or partial(_WITH_ANOTHER[kind], other=other))(scene)


def count_clips(
    marked: Iterable[Marked],
    fps: int,
    path: Path,
    tools: FaceTools,
    configs: Mapping[str, CurationConfig],
    tallies: Mapping[str, Tally],
) -> None:
    """Write a video to ``path``, and add its clips under each config to the tally of that name. They share the analysis."""
    frames, truth = zip(*marked, strict=True)
    clip, analysis = Clip("bench", "a", str(written(path, frames, fps))), None
    for name, config in configs.items():
        store = AnalysisStore(clip.clip_id, clip.path, analysis)
        selection = VideoPipeline(clip, tools, config, StepClock(), store).select_windows(probe(clip.path))
        analysis = store.to_tables()
        for each in selection.chosen:
            first, last = each.face_track.sampling.indices[[each.window.start, each.window.stop - 1]]
            tallies[name].shares.append(largest_share(truth[first : last + 1], each.window.crop))
        if selection.rejected:
            tallies[name].rules[selection.rejected.rule] += 1


def largest_share(truth: Sequence[np.ndarray], crop: CropWindow) -> float:
    """The largest share of what ``crop`` shows that is marked in a frame of ``truth`` (each bool ``[H, W]``)."""
    shown = [each[max(crop.y, 0) : crop.y + crop.h, slice(*crop.shown)] for each in truth]
    return max(np.count_nonzero(each) / each.size for each in shown)
