"""The verdicts of a build, and of a script that cuts PySceneDetect's shots into fixed pieces."""

from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

import numpy as np

from bench.verdicts.scoring import Delivered, Lost, Verdicts
from faceloom.audit.prediction.block import CLIP_COLUMNS, COLUMNS, load_canonical_face
from faceloom.builder.overview.tables import ReviewOverview
from faceloom.curation.analysis.faceless_spans import SKIPPED_KEY
from faceloom.curation.analysis.store.cache import AnalysisStore, iter_stored_results
from faceloom.curation.analysis.store.tables import SEGMENTS
from faceloom.curation.clock import StepClock
from faceloom.curation.config import CurationConfig
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.pipeline.clip import VideoPipeline
from faceloom.curation.stored_settings import recorded_config
from faceloom.review.samples import ReviewSamples
from faceloom.shards.dataset import DatasetRecord, index_path, tar_path
from faceloom.shards.decisions.places import iter_ledger_fragments
from faceloom.shards.decisions.replaced import read_replaced
from faceloom.shards.index import read_field, read_index
from faceloom.shards.schema import decode_field
from faceloom.shards.side_tables.analysis import BlockAnalysis, VideoTables
from faceloom.shards.side_tables.sources import MovedSources

_PIECE_S = 49 / 16  # Wan's shortest usual clip


def read_build(dataset: Path) -> dict[Path, Verdicts]:
    """By source file. No video is decoded: the cuts are found again in the stored analysis, by today's code."""
    config = recorded_config(DatasetRecord.load_complete(dataset).config)
    found, replaced, moves = defaultdict[Path, Verdicts](Verdicts), read_replaced(dataset), MovedSources(dataset)
    doubts = _read_doubts(dataset)
    for block, rows in iter_ledger_fragments(dataset, COLUMNS):
        index, analysis = read_index(index_path(dataset, block)), BlockAnalysis(dataset, block)
        for row in moves.update_paths(replaced.drop_replaced(rows)).to_pylist():
            if row["of_clip"] or row["duplicate_of"]:
                continue
            verdicts, clip = (
                found[Path(row["path"])],
                Clip(**{name: row[name] for name in CLIP_COLUMNS if name in row}),
            )
            verdicts.cuts_s += _find_cuts_s(clip, analysis.read_clip_tables(row["clip_id"]), config)
            for each in row["stretches"] or ():
                span = each["t0_s"], each["t1_s"]
                if each["outcome"] == "kept":
                    meta = read_field(tar_path(dataset, block), index.entry(each["sample"], "meta.json"))
                    crop = _read_crop(decode_field("meta.json", meta))
                    verdicts.clips.append(Delivered(*span, crop, doubts.get(each["sample"], 0.0)))
                else:
                    verdicts.lost.append(Lost(*span, each["rule"], each["outcome"] == "rejected"))
    return found


def _read_doubts(dataset: Path) -> dict[str, float]:
    samples = ReviewSamples(ReviewOverview(dataset, stores=False), "")
    return dict(zip(samples.spans["clip_id"].to_pylist(), samples.limit_proximity.share.tolist(), strict=True))


def _read_crop(meta: dict) -> tuple[float, float, float, float]:
    """The crop of the exported clip, if there is one."""
    whole = meta.get("longer", meta)
    (x, y, w, h), (width, height) = whole.get("framed", whole)["crop_xywh"], meta["source_wh"]
    return x / width, y / height, (x + w) / width, (y + h) / height


def _find_cuts_s(clip: Clip, tables: VideoTables, config: CurationConfig) -> Iterator[float]:
    """The starts of shots, and the places where the largest face's track begins again."""
    for source, segment in iter_stored_results(tables, SEGMENTS):
        if segment.statistics.get(SKIPPED_KEY):  # Its face tracks are groups of sparse detections, not shots.
            continue
        store = AnalysisStore(clip.clip_id, source, tables, footage=False)
        shots = (
            VideoPipeline(clip, load_canonical_face(), config, StepClock(), store)
            ._create_analyser(segment)
            .analyse_shots()
        )
        for number, shot in enumerate(shots):
            if number:
                yield min(face_track.frame_time_s(0) for face_track in shot.face_tracks)
            if followed := [face_track for face_track in shot.face_tracks if face_track.followed is not None]:
                face_track = max(followed, key=lambda each: each.statistics["face_height_px"])
                yield from map(face_track.frame_time_s, 1 + np.flatnonzero(face_track.followed.track.starts[1:]))


def cut_by_scenes(path: Path) -> Verdicts:
    """Uncropped pieces of 49 frames at 16 fps. It decodes the video."""
    from scenedetect import ContentDetector, detect

    shots = [(start.seconds, end.seconds) for start, end in detect(str(path), ContentDetector(), start_in_scene=True)]
    pieces = [Delivered(at, at + _PIECE_S) for start, end in shots for at in np.arange(start, end - _PIECE_S, _PIECE_S)]
    return Verdicts(pieces, [], [start for start, _ in shots[1:]])
