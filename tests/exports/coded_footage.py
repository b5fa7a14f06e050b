"""Sources whose frames and tones say where they come from, and datasets and exports of them."""

import hashlib
import shutil
import wave
from dataclasses import dataclass
from types import SimpleNamespace

import cv2
import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from faceloom.curation.ledger import Decision
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.rules.outcome import Kept
from faceloom.exports.clips.extractor import ClipExtractor
from faceloom.exports.display import outcome_lines
from faceloom.exports.options import ExportOptions
from faceloom.exports.outcomes import read_outcomes
from faceloom.exports.plan import prepare
from faceloom.exports.runner import ExportRunner
from faceloom.landmarks.record import quantise
from faceloom.shards.dataset import ledger_path
from faceloom.shards.schema import FRAMES
from faceloom.shards.side_tables import people
from faceloom.storage.transfers import StorageConfig
from tests import videos
from tests.curation.datasets import blank_sample, write_dataset
from tests.landmarks.eyes import make_eyes

FPS, SECONDS, SOURCES = 12, 13, "abc"
WIDE, SQUARE = (96, 64), (64, 64)
CROP = {WIDE: (16, 16, 96, 64), SQUARE: (32, 16, 64, 64)}
OPEN_EYES = range(20, 34)


@pytest.fixture(scope="module")
def footage(tmp_path_factory):
    """Red tells the source, and green and blue the frame. Outside the crops, all is white. The right channel is noise."""
    made = tmp_path_factory.mktemp("footage")
    for number, name in enumerate(SOURCES):
        frames = np.full((FPS * SECONDS, 96, 128, 3), 255, np.uint8)
        for at, frame in enumerate(frames):
            frame[12:84, 12:116] = 40 + 60 * number, 20 + 16 * (at // FPS), 20 + 16 * (at % FPS)
        time = np.arange(SECONDS * videos.SOUND_RATE) / videos.SOUND_RATE
        voice = 0.1 * np.sin(2 * np.pi * (1000 * (number + 1) + 50 * np.floor(time)) * time)
        both = np.array([voice, np.random.default_rng(0).uniform(-0.3, 0.3, len(time))], np.float32)
        videos.write(made / f"{name}.mp4", frames, rate=FPS, sound=both)
    return made


@dataclass
class Sample:
    """4 s from ``start``, which is in the ``shot`` from one time to another, as far as that lies in its ``segment``."""

    source: str
    start: float = 0
    shot: tuple = (0, 13)
    segment: int = 0
    person: str = "anna"
    sure: bool = True
    chosen: bool = True
    size: tuple = WIDE
    face_px: float = 100
    speaking_s: float = 3.5
    listening_s: float = 0
    open_in: tuple | None = None
    """The frames with open lids, if the sample says whether it has any."""
    id: str = ""
    track: str = ""


def dataset_of(root, footage, *block_numbers, with_people=True, face_tracks=()):
    """``face_tracks`` are further ones, without samples."""
    shutil.copytree(footage, root / "footage")
    blendshapes, face = np.zeros((FRAMES, 52), np.float16), np.full((FRAMES, 478, 3), 0.4, np.float32)
    blendshapes[:, 9], blendshapes[OPEN_EYES, 9], face[:, ::2] = 1, 0, 0.6
    blocks, fields, tracks = [], {}, {}
    for block in block_numbers:
        blocks.append([])
        for each in block:
            path = root / "footage" / f"{each.source}.mp4"
            clip = Clip("set", each.source, str(path), t0_s=each.start, t1_s=each.start + 4)
            each.id = clip.clip_id
            each.track = tracks.setdefault((each.source, each.shot, each.person), each).id
            blocks[-1].append(Decision(clip, Kept(), {"face_height_px": each.face_px}, track=each.track, lane=0))
            jpeg = b"\xff\xd8\xff"
            fields[clip] = blank_sample(clip) | {"video.mp4": b"....ftyp", "face.jpg": jpeg, "reference.jpg": jpeg}
            fields[clip] |= {"blendshapes.npy": blendshapes, "landmarks.u16.npy": quantise(face)}
            framed = {"crop_xywh": CROP[each.size], "size": each.size}
            fields[clip]["meta.json"] |= {
                "crop_xywh": CROP[WIDE],
                "pts_s": [each.start + at / FPS for at in range(FRAMES)],
                "source_wh": [128, 96],
                "crop_mode": "wide",
                "framed": framed,
                "reference_frame": 0,
                "audio": "kept",
                "audio_channel": "left",
                "audio_gain_db": 6.0,
                "longer": {"pts_s": [each.start, min(each.start + 5.25, 12.5)], "framed": framed},
            }
            if each.open_in is not None:
                opening = np.where(np.isin(range(FRAMES), each.open_in), 0.3, 0.05)
                fields[clip]["landmarks.u16.npy"] = quantise(make_eyes(opening, opening, (128, 96)))
                fields[clip]["meta.json"] |= {
                    "eyes_open": bool(each.open_in),
                    "reference_frame": max((0, *each.open_in)),
                }
    dataset = root / "dataset"
    record = write_dataset(dataset, blocks, fields)
    for number, block in enumerate(block_numbers):
        ledger = pq.read_table(ledger_path(dataset, number)).append_column("speaker_overlap_s", [[0.0] * len(block)])
        for name in ("speaking_s", "listening_s"):
            ledger = ledger.append_column(f"speaker_{name}", [[float(getattr(each, name)) for each in block]])
        pq.write_table(ledger, ledger_path(dataset, number))
    digests = tuple(
        hashlib.sha256(ledger_path(dataset, at).read_bytes()).hexdigest() for at in range(len(block_numbers))
    )
    config = {"export": {"sizes": [WIDE, SQUARE]}, "window": {"longer_s": 5.2}, "measures": {"speaker": {}}}
    record.model_copy(update={"config": config, "ledger": digests}).save(dataset)
    if with_people:
        write_people(dataset, [*tracks.values(), *face_tracks])
    return dataset


def write_people(dataset, face_tracks):
    rows = [
        {"lane_id": str(at), "clip_id": f"{each.source}{each.segment}", "part": 0, "dataset": "set", "lane": 0}
        | {"source_key": each.source, "t0_s": each.shot[0], "t1_s": each.shot[1], "track": each.track or None}
        | {"person": each.person, "sure": each.sure, "may_be": [], "chosen": each.chosen}
        for at, each in enumerate(face_tracks)
    ]
    people.write_people(dataset, pa.Table.from_pylist(rows, people.SCHEMA))


class InProcess(ExportRunner):
    def _engine(self, _resources):
        return SimpleNamespace(run=self._cut_all)

    def _cut_all(self):
        plan = self.plan
        how = (
            plan.target,
            plan.record.lengths,
            StorageConfig(),
            plan.shapes,
            self.checksums and self.checksums.earlier,
        )
        extractor = ClipExtractor(str(plan.dataset), str(plan.out), *how)
        for block, clips in plan.blocks_left():
            self.commit(block, [extractor.extract(clip)[0] for clip in clips], [])


@pytest.fixture(autouse=True)
def _no_skeletons(monkeypatch):
    for module in ("extractor", "videos"):
        monkeypatch.setattr(f"faceloom.exports.clips.{module}.has_skeleton", lambda _: False)
    monkeypatch.setattr("faceloom.exports.targets.target.has_skeleton", lambda _: False)


def export(dataset, trainer="folder", frames=9, **options):
    """The rows by their clip, and what is printed."""
    plan = prepare(dataset, dataset.with_name("out"), trainer, ExportOptions(frames, **options))
    if not plan.finished:
        InProcess(plan, lambda _: None).run({})
    rows = {row["clip_id"]: row for table in read_outcomes(plan.out, plan.num_blocks) for row in table.to_pylist()}
    return rows, "\n".join(outcome_lines(plan, read_outcomes(plan.out, plan.num_blocks)))


def shown(path):
    """Source, time and size of an image that has nothing from outside a crop."""
    image = cv2.imread(str(path))[..., ::-1].astype(float)
    red, green, blue = image.mean(axis=(0, 1))
    assert image.std(axis=(0, 1)).max() < 3
    time_s = round((green - 20) / 16) + round((blue - 20) / 16) / FPS
    return SOURCES[round((red - 40) / 60)], pytest.approx(time_s, abs=1e-3), image.shape[1::-1]


def heard(path):
    """Rate, channels, seconds, and the source, second and amplitude of the first tone."""
    with wave.open(str(path)) as file:
        rate, channels = file.getframerate(), file.getnchannels()
        both = np.frombuffer(file.readframes(10**7), "<i2").reshape(-1, channels) / 32768
    assert (both[:, 0] == both[:, -1]).all()
    first = both[rate // 10 : rate // 10 + rate // 2, 0]
    source, rest = divmod(2 * int(np.abs(np.fft.rfft(first)).argmax()), 1000)
    return rate, channels, round(len(both) / rate, 2), SOURCES[source - 1], rest / 50, round(first.std() * 2**0.5, 1)
