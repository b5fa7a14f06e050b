"""What does each search for overlays and insets add? Selects in labelled videos with all of them, then without each.

    python -m bench.verdicts.ablation FOOTAGE --out FOLDER [--labels FOLDER] [--try NAME A.B=C ...]

The settings are those of ``build --for musubi --frames auto``, but nothing is encoded, and long videos are not cut into
segments. ``--try`` adds a row with other limits; the networks and their weights stay the default ones. FOLDER keeps the
verdicts by the names of video and row, so the same command resumes. Take a new one after changing code or a row's settings.
"""

import argparse
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ProcessPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import cache, partial
from multiprocessing import get_context
from pathlib import Path
from typing import Any, NamedTuple
from unittest.mock import patch

from pydantic import TypeAdapter

from bench.verdicts.figures import pool, print_table
from bench.verdicts.labelling import OURS, read_makers
from bench.verdicts.scoring import Delivered, Lost, Verdicts, score
from faceloom.builder.recipe import BuildRecipe
from faceloom.curation.analysis import overlay_reader, segment_reader
from faceloom.curation.analysis.segments import SourceSegment
from faceloom.curation.analysis.store.cache import AnalysisStore, AnalysisTable, hash_inputs
from faceloom.curation.analysis.store.tables import EMBLEMS_TABLE, OVERLAYS_TABLE, PANELS_TABLE
from faceloom.curation.analysis.tools import FaceTools
from faceloom.curation.clock import StepClock
from faceloom.curation.config import CurationConfig
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.overlays import overlay_search
from faceloom.curation.overlays.emblems import EmblemFinder
from faceloom.curation.overlays.overlay_search import OverlaySearch
from faceloom.curation.overlays.overlays import ShotOverlays
from faceloom.curation.pipeline.clip import VideoPipeline
from faceloom.curation.selection.selection import WindowSelection
from faceloom.video.probe import Probe, probe
from faceloom.weights.models import file_sha256, model_path


class _Search(NamedTuple):
    """A function of ``owner``, the ``table`` that depends on it, and what it returns if it finds ``nothing``."""

    owner: object
    function: str
    table: str = OVERLAYS_TABLE.name
    nothing: Callable[..., object] = lambda *_, **__: []


_SEARCHES = {
    "text": _Search(overlay_search, "find_overlaid_text"),
    "shapes": _Search(overlay_search, "find_graphics"),
    "strips": _Search(overlay_search, "find_strips"),
    "pop-ups": _Search(overlay_reader, "find_pop_ups", OVERLAYS_TABLE.name, lambda *_: ShotOverlays([], [])),
    "emblems": _Search(EmblemFinder, "find_emblems", EMBLEMS_TABLE.name, lambda _: ShotOverlays([], [])),
    "dark heads": _Search(overlay_reader, "find_dark_foreground", OVERLAYS_TABLE.name, lambda *_: None),
    "own picture": _Search(
        segment_reader, "find_camera_region", PANELS_TABLE.name, lambda _edges, _face, panel, _content: panel
    ),
}
_SETTINGS = {"all": (), "without the probe": ("overlays.probe=false",), "without inset": ("inset.max_support=1",)}
_WORKERS = 2  # each may keep 6 GB of frames
_KEPT = TypeAdapter(dict[str, Verdicts])


class _Store(AnalysisStore):
    """Shares all results between the variants, except those of the search that is ``off``."""

    off: _Search | None = None

    def get(self, table: AnalysisTable[Any], inputs: object, *rest: Any) -> Any:
        if self.off and table.name == self.off.table:
            inputs = [inputs, self.off.function]
        return super().get(table, inputs, *rest)


@cache
def _load_tools() -> FaceTools:
    return FaceTools.load(model_path("face_landmarker", "census"), _configure(()))


@cache
def _configure(changes: tuple[str, ...]) -> CurationConfig:
    return BuildRecipe("musubi", {"frames": "auto"}, overrides=("run.face.kept_mib=6000", *changes)).make_config()


@contextmanager
def _remembering() -> Iterator[None]:
    """Within one video, the variants share its decoded frames, and the finds of the searches that stay on."""

    def remember(owner: object, name: str, key: Callable[..., object], keep: Callable[[Any], Any] = list) -> Any:
        compute, known = getattr(owner, name), {}

        def answer(*given: Any, **options: Any) -> Any:
            if (found := key(*given)) not in known:
                known[found] = keep(compute(*given, **options))
            return known[found]

        return patch.object(owner, name, answer)

    def view(search: OverlaySearch, frames: Any, faces: object) -> Any:
        return viewed(search, [*frames], faces)

    def same(result: object) -> object:
        return result

    with ExitStack() as stack:
        stack.enter_context(
            remember(
                OverlaySearch, "iter_frame_batches", lambda _, frames, faces: hash_inputs([frames[0][::16], faces])
            )
        )
        viewed = OverlaySearch.iter_frame_batches
        for each in (
            patch.object(OverlaySearch, "iter_frame_batches", view),
            remember(OverlaySearch, "find_lines", lambda _, views: id(views)),
            remember(overlay_search, "find_overlaid_text", lambda views, *_: id(views)),
            remember(overlay_search, "find_graphics", id),
            remember(
                overlay_reader,
                "find_dark_foreground",
                lambda frame, faces: hash_inputs([frame[::16, ::16], faces]),
                same,
            ),
            remember(segment_reader, "SharedReader", lambda probed, *limits: (probed.pts_s[0], *limits), same),
        ):
            stack.enter_context(each)
        yield


def _read_verdicts(selection: WindowSelection, probed: Probe) -> Verdicts:
    crops = {each.clip.clip_id: (each.window.longer or each.window).crop for each in selection.chosen}
    verdicts, size = Verdicts(), (probed.width, probed.height) * 2
    for each in selection.stretches or ():
        if crop := crops.get(each.sample):
            corners = crop.x, crop.y, crop.x + crop.w, crop.y + crop.h
            verdicts.clips.append(
                Delivered(each.t0_s, each.t1_s, tuple(a / b for a, b in zip(corners, size, strict=True)))
            )
        else:
            verdicts.lost.append(Lost(each.t0_s, each.t1_s, each.rule, each.outcome == "rejected"))
    return verdicts


def _watch(search: _Search, finders: set[_Search]) -> Any:
    """A patch that adds ``search`` to ``finders`` if it finds anything."""
    find = getattr(search.owner, search.function)

    def watched(*given: object, **options: object) -> object:
        found = [*found] if isinstance(found := find(*given, **options), Iterator) else found
        if found != search.nothing(*given):
            finders.add(search)
        return found

    return patch.object(search.owner, search.function, watched)


def judge_video(path: Path, out: Path, settings: Mapping[str, Sequence[str]]) -> dict[str, Verdicts]:
    """The verdicts on one video, with each of the ``settings`` and without each search."""
    kept = out / f"{path.name}.json"
    if kept.exists() and settings.keys() <= (found := _KEPT.validate_json(kept.read_bytes())).keys():
        return found
    clip = Clip("footage", path.name, str(path))
    store, probed, finders = _Store(clip.clip_id, "source"), probe(clip.path, salvage=True), set[_Search]()
    segments: list[SourceSegment] = []

    def select(*changes: str) -> Verdicts:
        pipeline = VideoPipeline(clip, _load_tools(), _configure(changes), StepClock(), store)
        if segments:  # looking for damage again would decode the video
            return _read_verdicts(pipeline.select_from_segments(segments), probed)
        with patch.object(pipeline, "select_from_segments", wraps=pipeline.select_from_segments) as deciding:
            selection = pipeline.select_windows(probed)
        segments.extend(deciding.call_args.args[0])
        return _read_verdicts(selection, probed)

    with _remembering(), ExitStack() as watches:
        for search in _SEARCHES.values():
            watches.enter_context(_watch(search, finders))
        found = {name: select(*changes) for name, changes in settings.items()}
        for name, search in _SEARCHES.items():
            store.off = search
            with patch.object(search.owner, search.function, search.nothing):
                found[f"without {name}"] = select() if search in finders else found["all"]
    kept.write_bytes(_KEPT.dump_json(found))
    return found


def main() -> None:
    """Print a table for the makers for tuning, and one for those who are kept aside."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("footage", type=Path)
    parser.add_argument("--out", type=Path, required=True)
    parser.add_argument("--labels", type=Path, default=OURS)
    parser.add_argument("--try", dest="tries", nargs="+", action="append", default=[], metavar=("NAME", "A.B=C"))
    given = parser.parse_args()
    given.out.mkdir(parents=True, exist_ok=True)
    paths = {file_sha256(path): path for path in given.footage.rglob("*") if path.is_file()}
    labelled = [(maker, each) for maker in read_makers(given.labels) for each in maker.videos if each.sha256 in paths]
    judge = partial(judge_video, out=given.out, settings=_SETTINGS | {name: rest for name, *rest in given.tries})
    with ProcessPoolExecutor(_WORKERS, get_context("spawn")) as workers:
        judged = [*zip(labelled, workers.map(judge, [paths[each.sha256] for _, each in labelled]), strict=True)]
    for side, is_aside in ("for tuning", False), ("kept aside", True):
        if rows := [(maker.repository, video, found) for (maker, video), found in judged if maker.is_aside == is_aside]:
            cells = {
                name: pool([(maker, score(video, found[name])) for maker, video, found in rows]) for name in rows[0][2]
            }
            print_table([side, *pool([])], [[name, *each.values()] for name, each in cells.items()])


if __name__ == "__main__":
    main()
