"""How well and how fast faces are sorted into people.

    python -m bench.people --footage BUILD_OR_VIDEOS --work DIR [--labels CSV]
    python -m bench.people --photos london/neutral_front london/smiling_front --work DIR
    python -m bench.people --scale 100000 1000000

Precision is the share of pairs in one group that show one person. Recall is the share of pairs that show one person and are
in one group. Each table has a row for several limits; the default's is marked. bench.lookalikes counts wrong merges.

--footage: videos are built into DIR first. Without labels, it writes contact sheets and DIR/labels.csv. Fill in the column
`label` with a name for each person, and run the same command again. Face tracks without a label do not count.

--photos: each use is one set. A photo's person is its folder, or else its name up to the first underscore. Each photo is
a good face track of its own source, though it has only one frame. A set's people are split in halves; the limit that is
best for one half is tried on the other.

--scale: all of `find_people`, from the files of a made-up dataset. A tenth of the tracks are of one person. The others'
people have ten on average. Each video has 50 tracks, two at a time, and a fifth of all are poor.

In the recorded result, the scenes that were kept aside were built with samples from 24 frames, and without the search for
edits and overlays, to get enough samples.
"""

import argparse
import csv
import hashlib
import multiprocessing
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

import cv2
import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from faceloom.people.face_tracks import FACE_TRACKS_SCHEMA, FaceTrackEmbeddings, read_face_tracks
from faceloom.people.state import MAX_DISTANCE_BY_MODEL, get_max_distance
from faceloom.people.step import find_people
from faceloom.people.update import cluster_face_tracks
from faceloom.shards.dataset import LEDGER_FOLDER, RECORD_NAME, DatasetRecord, ManifestSummary, ledger_path
from faceloom.shards.side_tables.analysis import write_analysis
from faceloom.shards.side_tables.people import EMBEDDING_COLUMNS, EMBEDDINGS_TABLE

_SHARES = np.array([0.4, 0.425, 0.45, 0.475, 0.5, 0.525, 0.55]) / 0.45
_PHOTOS_EACH = 10
_TILE_PX, _COLUMNS, _ROWS = 128, 12, 8
_IN_VIDEO, _IN_BLOCK = 50, 2000


def scores(truth: np.ndarray, found: np.ndarray) -> tuple[float, float]:
    """Precision and recall of pairs. Both arguments number the people from 0."""

    def pairs(labels: np.ndarray) -> int:
        counts = np.unique(labels, return_counts=True)[1]
        return int((counts * (counts - 1) // 2).sum())

    right = pairs(truth * (found.max(initial=0) + 1) + found)
    return right / pairs(found) if pairs(found) else 1.0, right / pairs(truth) if pairs(truth) else 1.0


def _cell(truth: np.ndarray, found: np.ndarray) -> str:
    if len(set(truth)) == len(set(found)) == len(truth):
        return "no pairs"
    precision, recall = scores(truth, found)
    return f"{precision:.3f}, {recall:.3f} ({len(truth)} of {len(set(truth))} people in {len(set(found))} groups)"


def _numbers(labels: Sequence[str]) -> np.ndarray:
    return np.unique(labels, return_inverse=True)[1]


def footage(given: Path, work: Path, labels: Path) -> None:
    """Print the scores of a build, or prepare its labelling."""
    dataset = next((each for each in (given, given / "dataset") if (each / RECORD_NAME).exists()), None)
    if dataset is None:
        subprocess.run([sys.executable, "-m", "faceloom", "build", given, "--out", work / "build"], check=True)
        dataset = work / "build" / "dataset"
    face_tracks, default = read_face_tracks(dataset), get_max_distance(DatasetRecord.load(dataset).config)
    if not labels.exists():
        _sheets(dataset, face_tracks, cluster_face_tracks(face_tracks, default)[0], work, labels)
        print(f"look at {work}/sheet-*.png, fill in {labels}, and run this again")
        return
    with labels.open(encoding="utf-8-sig", newline="") as file:
        known = {row["lane_id"]: row["label"].strip() for row in csv.DictReader(file)}
    names = np.array([known.get(face_track, "") for face_track in face_tracks.rows["lane_id"].to_pylist()])
    truth, labelled, kept = _numbers(names), names != "", face_tracks.rows["track"].is_valid().to_numpy()
    print(f"{labelled.sum()} of {len(names)} lanes have a label\nlimit | with samples | all lanes | sure lanes")
    for share in _SHARES:
        person, sure, may_be = cluster_face_tracks(face_tracks, share * default)
        sets = (labelled & each for each in (kept, labelled, sure.to_numpy(zero_copy_only=False)))
        mark = "*" * bool(share == 1)
        print(f"{share * default:.3f}{mark}", *(_cell(truth[at], person[at]) for at in sets), sep=" | ")
        if share == 1:
            # What a takedown of each person's largest group would find.
            main = {name: np.bincount(person[truth == name]).argmax() for name in set(truth[labelled])}
            others = may_be.to_pylist()
            shown = np.array([main.get(name) in (person[at], *others[at]) for at, name in enumerate(truth)])
    print(
        f"in their person's largest group, or may be: {shown[labelled & kept].sum()} of {(labelled & kept).sum()} ",
        end="",
    )
    print(f"lanes with samples, {shown[labelled].sum()} of all {labelled.sum()}")


def _sheets(dataset: Path, face_tracks: FaceTrackEmbeddings, person: np.ndarray, work: Path, labels: Path) -> None:
    """The best view of each face track, group by group, with its row in the table and its group."""
    from faceloom.curation.ledger import read_ledger
    from faceloom.video.frame_reader import FrameReader
    from faceloom.video.probe import probe

    paths = {row["clip_id"]: row["path"] for row in read_ledger(dataset, ["clip_id", "path"]).to_pylist()}
    rows = [row | {"group": group} for row, group in zip(face_tracks.rows.to_pylist(), _numbers(person), strict=True)]
    rows.sort(key=lambda row: (-(person == row["group"]).sum(), row["group"], row["source_key"], row["t0_s"]))
    tiles = np.zeros((-(-len(rows) // (_COLUMNS * _ROWS)) * _COLUMNS * _ROWS, _TILE_PX, _TILE_PX, 3), np.uint8)
    by_path = defaultdict(list)
    for at in sorted(range(len(rows)), key=lambda at: rows[at]["best_s"]):
        by_path[paths[rows[at]["clip_id"]]].append(at)
    for path, own in by_path.items():
        probed = probe(path)
        indices = [np.abs(probed.pts_s - probed.pts_s[0] - rows[at]["best_s"]).argmin() for at in own]
        for at, frame in zip(own, FrameReader(probed).frames(indices), strict=True):
            box = np.reshape(rows[at]["best_box"], (2, 2)) * frame.shape[1::-1]
            side = round(2 * (box[1, 1] - box[0, 1]))
            tiles[at] = cv2.resize(cv2.getRectSubPix(frame, (side, side), box.mean(axis=0).tolist()), tiles.shape[1:3])
            for colour, width in (((0, 0, 0), 4), ((255, 255, 0), 1)):
                cv2.putText(tiles[at], f"{at} g{rows[at]['group']}", (2, 14), 0, 0.5, colour, width)
    for number, sheet in enumerate(tiles.reshape(-1, _ROWS, _COLUMNS, _TILE_PX, _TILE_PX, 3)):
        cv2.imwrite(str(work / f"sheet-{number}.png"), np.vstack([np.hstack(row) for row in sheet])[..., ::-1])
    with labels.open("x", encoding="utf-8", newline="") as file:
        writer = csv.writer(file)
        writer.writerow(["tile", "lane_id", "group", "label"])
        writer.writerows([at, row["lane_id"], row["group"], ""] for at, row in enumerate(rows))


def embed_photos(folders: Sequence[Path], work: Path, each: int = _PHOTOS_EACH) -> tuple[np.ndarray, ...]:
    """Embedding, person and skin's L* of the photos with a face in the middle, ``each`` a person. ``work`` keeps them."""
    from faceloom.curation.character.config import CensusConfig
    from faceloom.curation.character.faces import FaceFinder
    from faceloom.curation.character.recognition import Embedder
    from faceloom.curation.measure.occlusion import skin_colours, skin_points
    from faceloom.landmarks.geometry import read_geometry
    from faceloom.video.files.given_files import read_image
    from faceloom.weights.models import model_path

    by_person = defaultdict(list)
    for folder in folders:
        for path in sorted(folder.rglob("[!.]*.jpg")):
            by_person[path.stem.split("_")[0] if path.parent == folder else path.parent.name].append(path)
    photos = [(name, path) for name, paths in by_person.items() for path in paths[:each]]
    kept = work / f"faces-{hashlib.sha256(repr(photos).encode()).hexdigest()[:8]}.npz"
    if not kept.exists():
        task_file = model_path("face_landmarker", "bench.people")
        finder, embedder = FaceFinder(task_file, CensusConfig()), Embedder()
        found, points = [], skin_points(read_geometry(task_file))[0]
        for name, path in photos:
            picture = read_image(path)
            y, x = np.array(picture.shape[:2]) / 2
            faces = [
                face for face in finder.detect_large_faces(picture) if face.box.x0 < x < face.box.x1 and face.box.y0 < y
            ]
            if face := max(faces, key=lambda face: face.box.area, default=None):
                skin = cv2.cvtColor(skin_colours(picture, face, points)[None] / 255, cv2.COLOR_RGB2Lab)
                found.append((embedder.embed(picture, face), name, np.median(skin[..., 0])))
        np.savez(kept, *zip(*found, strict=True))
    with np.load(kept) as stored:
        embeddings, names, lightness = stored.values()
    print(f"\n{folders[0]}: a face in {len(names)} of {len(photos)} photos")
    return embeddings, _numbers(names), lightness


def make_face_tracks(embeddings: np.ndarray) -> FaceTrackEmbeddings:
    """Good face tracks with these ``embeddings[N, D]``, each in a source of its own."""
    count = len(embeddings)
    same = {
        "dataset": "set",
        "t0_s": 0.0,
        "t1_s": 6.0,
        "frames": 7,
        "face_height_px": 200.0,
        "turn_deg": 0.0,
        "aside": False,
    }
    columns = {
        field.name: pa.repeat(pa.scalar(same.get(field.name), field.type), count) for field in FACE_TRACKS_SCHEMA
    }
    rows = pa.table(columns | dict.fromkeys(("lane_id", "source_key"), pa.array(np.arange(count)).cast(pa.string())))
    return FaceTrackEmbeddings(rows, embeddings.astype(np.float16), np.zeros(0, np.int64), np.zeros((0, 0), np.float16))


def _of_photos(embeddings: np.ndarray, limit: float) -> np.ndarray:
    return cluster_face_tracks(make_face_tracks(embeddings), limit)[0]


def photos(folders: Sequence[Path], work: Path) -> None:
    """Print the scores of a set of photos."""
    (embeddings, truth, _), default = embed_photos(folders, work), MAX_DISTANCE_BY_MODEL["dlib"]
    for share in _SHARES:
        print(
            f"{share * default:.3f}{'*' * bool(share == 1)} | {_cell(truth, _of_photos(embeddings, share * default))}"
        )
    for half in (0, 1):
        one, other = truth % 2 == half, truth % 2 != half
        tried = {limit: scores(truth[one], _of_photos(embeddings[one], limit)) for limit in _SHARES * default}
        best = max(tried, key=lambda limit: (min(tried[limit][0], 0.98), tried[limit][1], -limit))
        print(f"best for one half: {best:.3f}; the other: {_cell(truth[other], _of_photos(embeddings[other], best))}")


def _made_up_videos(count: int) -> Iterator[list[dict]]:
    """The face tracks of each video. Two of one person are about 0.2 apart, or 0.36 in two videos; two people 0.8."""
    random = np.random.default_rng(0)
    # Like real embeddings, people vary in some directions much more than in others.
    scale = np.exp(-np.arange(128) / 40)
    centres = random.normal(0, 0.72 / np.sqrt(2) * scale / np.linalg.norm(scale), (count // 11, 128))
    for video in range(count // _IN_VIDEO):
        cast = random.choice(np.arange(1, len(centres)), 10, replace=False)
        cast[0] *= video % 2
        person = np.tile(cast, _IN_VIDEO // 10)
        if cast[0] == 0:
            person[:20:2] = 0
            person[20:][person[20:] == 0] = cast[2]
        looks = dict(zip(cast, centres[cast] + random.normal(0, 0.3 / 16, (10, 128)), strict=True))
        noise = random.normal(0, 0.2 / 16, (_IN_VIDEO, 128)) * random.uniform(0.5, 1.5, (_IN_VIDEO, 1))
        yield [
            {
                "clip_id": f"{video:016x}",
                "sample": f"{at:02x}{video:014x}",
                "lane": at % 2,
                "t0_s": at // 2 * 6.0,
                "t1_s": at // 2 * 6.0 + 6,
                "face": [at % 2 / 2, 0.2, at % 2 / 2 + 0.3, 0.7],
                "best_box": [0.1, 0.2, 0.4, 0.7],
                "best_s": float(who),
                "network": "dlib",
                "embedding": (looks[who] + noise[at]).astype(np.float32),
                "frames": 1 if random.random() < 0.2 else 7,
                "face_height_px": 200.0,
                "turn_deg": 10.0,
                "outcome": "kept",
            }
            for at, who in enumerate(person)
        ]


def _write_made_up(root: Path, count: int) -> None:
    """A dataset with only what grouping reads. Each face track's true person is in ``best_s``."""
    from faceloom.curation.ledger import SCHEMA

    (root / LEDGER_FOLDER).mkdir()
    videos, blocks = _made_up_videos(count), count // _IN_BLOCK
    stored = pa.schema({"clip_id": pa.string(), **EMBEDDING_COLUMNS})
    for part in range(blocks):
        block = [next(videos) for _ in range(_IN_BLOCK // _IN_VIDEO)]
        rows = [
            {
                "clip_id": face_track["sample"],
                "track": face_track["sample"],
                "dataset": "set",
                "source_key": f"{face_track['clip_id']}.mp4",
            }
            | {
                "outcome": "kept",
                "of_clip": face_track["clip_id"] if at else None,
                "stretches": None if at else face_tracks,
            }
            for face_tracks in block
            for at, face_track in enumerate(face_tracks)
        ]
        columns = [*rows[0], "person_id"]
        pq.write_table(pa.Table.from_pylist(rows, pa.schema(map(SCHEMA.field, columns))), ledger_path(root, part))
        tables = ({EMBEDDINGS_TABLE: pa.Table.from_pylist(face_tracks, stored)} for face_tracks in block)
        write_analysis(root, part, tables, ledger_path(root, part).read_bytes())
    manifest = ManifestSummary.of("", count // _IN_VIDEO, _IN_BLOCK // _IN_VIDEO)
    known = {"config_fingerprint": "", "fingerprints": {}, "licences": ()}
    DatasetRecord(complete=True, config={"people": {"find": True}}, manifest=manifest, **known).save(root)


def _measured(root: Path) -> str:
    since = time.process_time()
    people = find_people(root)
    seconds = time.process_time() - since
    # Unlike ru_maxrss, this does not begin with the parent's.
    mib = int(Path("/proc/self/status").read_text().split("VmHWM:")[1].split()[0]) / 1024
    truth = read_face_tracks(root).rows["best_s"].to_numpy().astype(int)
    found = people["person"].combine_chunks().dictionary_encode().indices.to_numpy().astype(int)
    rest = truth > 0
    return (
        f"{seconds:.1f} CPU s, {mib:.0f} MiB; the largest person: {_cell(truth[~rest], found[~rest])}; "
        f"the others: {_cell(truth[rest], found[rest])}"
    )


def scale(count: int) -> None:
    """Print time, memory and scores for so many made-up tracks."""
    with tempfile.TemporaryDirectory() as folder:
        _write_made_up(Path(folder), count)
        with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as apart:
            print(f"{count:,} tracks: {apart.submit(_measured, Path(folder)).result()}", flush=True)


def main() -> None:
    """Run the parts that the arguments ask for."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--footage", type=Path)
    parser.add_argument("--labels", type=Path)
    parser.add_argument("--photos", type=Path, nargs="+", action="append", default=[])
    parser.add_argument("--scale", type=int, nargs="+", default=[], help=f"multiples of {_IN_BLOCK}")
    parser.add_argument("--work", type=Path)
    asked = parser.parse_args()
    if asked.footage or asked.photos:
        if asked.work is None:
            parser.error("--footage and --photos need --work")
        asked.work.mkdir(parents=True, exist_ok=True)
    if asked.footage:
        footage(asked.footage, asked.work, asked.labels or asked.work / "labels.csv")
    for folders in asked.photos:
        photos(folders, asked.work)
    for count in asked.scale:
        scale(count)


if __name__ == "__main__":
    main()
