"""Make an export, change the decisions about its dataset, and read what a trainer would see."""

import hashlib
import json
import os
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from faceloom.curation.audio.transcript import TimedWord, Transcript
from faceloom.exports.building import step as _exporting
from faceloom.exports.clips.extractor import ClipExtractor
from faceloom.shards.dataset import DatasetRecord, ledger_path
from faceloom.shards.decisions.decisions import ReviewDecision, append_decisions
from faceloom.shards.decisions.places import get_face_span, read_sample_spans
from faceloom.shards.format.build_folder import EXPORT_RECORD_NAME
from faceloom.shards.side_tables.people import SCHEMA, mark_chosen_people, write_people
from tests.duplicates.copied_videos import ids, video
from tests.exports import coded_footage
from tests.exports.coded_footage import InProcess, Sample, dataset_of, export

ANNA, BOB = video("anna.mp4", (0, 12), (0.5, 6)), video("bob.mp4", (20, 32), (21, 26.5))


@pytest.fixture(autouse=True)
def cut(monkeypatch):
    """The ids of the clips that updates cut. They do it in this process."""
    done, original = [], ClipExtractor.extract

    class Counting(InProcess):
        def _cut_all(self):
            with monkeypatch.context() as patched:
                patched.setattr(
                    ClipExtractor, "extract", lambda own, clip: done.append(clip.clip_id) or original(own, clip)
                )
                super()._cut_all()

    monkeypatch.setattr(os, "fsync", lambda _: None)
    monkeypatch.setattr(_exporting, "connect", lambda *_: done.append("Ray") or {})
    monkeypatch.setattr(_exporting, "ExportRunner", Counting)
    return done


def decide(dataset, action, *clips, text=None):
    samples = {row["clip_id"]: row for row in read_sample_spans(dataset).to_pylist()}
    made = [
        ReviewDecision(action=action, of="clip", text=text, places=[get_face_span(samples[clip], clip)])
        for clip in clips
    ]
    append_decisions(dataset, made)
    return made


def undo(dataset, decisions):
    append_decisions(dataset, [ReviewDecision(action="undo", undoes=each.id) for each in decisions])


def tree(out):
    return {str(path.relative_to(out)): path.read_bytes() for path in out.rglob("*") if path.is_file()}


def for_trainer(out):
    """All names and texts where a trainer may look."""
    seen = {name: data for name, data in tree(out).items() if not name.startswith(("dropped/", "outcomes/"))}
    return " ".join(f"{name} {data.decode(errors='replace')}" for name, data in seen.items())


def prompts(out):
    """By clip id, from every place that has one. Lines of JSON are split in the strictest way."""
    found = {}
    for name, data in tree(out).items():
        path, rows = Path(name), []
        if name.startswith(("dropped/", "telemetry/")):
            continue
        if path.suffix == ".txt":
            rows = [{"caption": data.decode()}]
        elif path.suffix == ".jsonl":
            rows = map(json.loads, data.decode().splitlines())
        elif path.suffix == ".json" and name not in (EXPORT_RECORD_NAME, "faceloom-places.json"):
            rows = json.loads(data) if data.startswith(b"[") else [json.loads(data)]
        for row in rows:
            file = next((row[key] for key in ("video", "video_path", "file_path", "target_video") if key in row), path)
            text = next(row[key] for key in ("caption", "prompt", "text") if key in row)
            assert found.setdefault(Path(file).stem, text) == text
    return found


def speaking(root, footage, *blocks, **options):
    """A dataset in which somebody counts the seconds of each source."""
    dataset = dataset_of(root, footage, *blocks, **options)
    said = Transcript("en", tuple(TimedWord(f" w{at}", at + 0.1, at + 0.2) for at in range(13)), (0, 13)).to_json()
    for number, block in enumerate(blocks):
        ledger = pq.read_table(ledger_path(dataset, number)).append_column("transcript_words", [[said] * len(block)])
        pq.write_table(ledger.append_column("transcript_language", [["en"] * len(block)]), ledger_path(dataset, number))
    digests = tuple(hashlib.sha256(ledger_path(dataset, at).read_bytes()).hexdigest() for at in range(len(blocks)))
    DatasetRecord.load(dataset).model_copy(update={"ledger": digests}).save(dataset)
    return dataset


def three(root, footage, trainer="musubi", frames=9):
    """A dataset, its export, and the ids of its clips, of which the last is in a block of its own."""
    samples = Sample("a", 2), Sample("b", size=coded_footage.SQUARE), Sample("c")
    dataset = speaking(root, footage, samples[:2], samples[2:], with_people=False)
    export(dataset, trainer, frames)
    return dataset, root / "out", [each.id for each in samples]


def choose(dataset, chosen, **videos):
    """Each of the ``videos`` shows the person of that name."""
    rows = [
        {"lane_id": name, "clip_id": ids(each)[0], "track": ids(each)[0], "part": block, "person": name}
        | {"dataset": "set", "source_key": name, "lane": 0, "t0_s": 0, "t1_s": 1, "sure": True, "may_be": []}
        | {"chosen": True}
        for block, (name, each) in enumerate((videos or {"anna": ANNA, "bob": BOB}).items())
    ]
    people = pa.Table.from_pylist(rows, SCHEMA)
    write_people(dataset, mark_chosen_people(people, None if chosen is None else pa.array(chosen, pa.string())))
    return dataset
