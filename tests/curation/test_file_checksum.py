"""Every row of the ledger names the bytes that were judged."""

import os
from pathlib import Path
from types import SimpleNamespace

import fsspec
import pytest

from faceloom.curation import ledger
from faceloom.curation.execution import workers
from faceloom.curation.extraction.drafts import Draft
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.pipeline import curated_source
from faceloom.curation.pipeline.fetch import read_checksum
from faceloom.curation.pipeline.migrations import source_evidence
from faceloom.stills.runner import compute_still_id
from faceloom.storage.transfers import StorageConfig
from tests.curation.execution.candidates import candidate, passed
from tests.lean import lean

DIGITS, OF_DIGITS = b"123456789", "9:e3069283"  # the check value of CRC-32C


@pytest.fixture
def decide():
    work = object.__new__(workers.FaceWork)
    work._config, work._tools = lean(), None
    return lambda clip: [ledger.make_ledger_row(decision, None) for decision, _ in work.decide(clip)]


@pytest.mark.parametrize("scheme", ["", "memory:/"])
@pytest.mark.parametrize(
    ("files", "checksum"),
    [
        ({"a.mp4": DIGITS}, OF_DIGITS),
        ({"a.mp4": b"", "a.wav": DIGITS}, f"0:00000000+{OF_DIGITS}"),
        ({"a.wav": DIGITS}, None),
    ],
)
def test_a_failed_row_has_the_checksum_of_the_files_that_exist(tmp_path, decide, scheme, files, checksum):
    for name, data in files.items():
        with fsspec.open(f"{scheme}{tmp_path}/{name}", "wb") as file:
            file.write(data)
    clip = Clip("set", "a", f"{scheme}{tmp_path}/a.mp4", audio_path=f"{scheme}{tmp_path}/a.wav")

    (row,) = decide(clip)

    assert (row["outcome"], row["file_checksum"]) == ("failed", checksum)
    assert checksum is None or read_checksum(clip, StorageConfig()) == checksum


def test_a_still_keeps_its_id_when_a_released_row_is_decided_again_and_gets_a_checksum(tmp_path, monkeypatch):
    monkeypatch.setattr(source_evidence, "_read_checksums", lambda *_: {"old": OF_DIGITS})
    row = dict.fromkeys(curated_source.COLUMNS) | {
        "clip_id": "old",
        "dataset": "set",
        "source_key": "a",
        "path": "/a.mp4",
    }
    sources = curated_source.SourceFinder(tmp_path, lean()).find([row, row | {"file_checksum": OF_DIGITS}], [0, 1])
    assert len({compute_still_id(source, {"time_s": 2.0, "face": None}) for source in sources}) == 1


def test_a_pipe_is_not_read(tmp_path, decide):
    os.mkfifo(tmp_path / "a.mp4")
    assert decide(Clip("set", "a", str(tmp_path / "a.mp4")))[0]["error"] == "NotAFileError"


def swap_with_same_size_and_date(file):
    other = file.with_suffix(".new")
    other.write_bytes(DIGITS[::-1])
    os.utime(other, ns=(0, file.stat().st_mtime_ns))
    other.replace(file)


KEPT, CHANGED = (None, OF_DIGITS), ("SourceChangedError", None)


@pytest.mark.parametrize(
    ("when", "change", "rows"),
    [
        ("judged", lambda file: file.write_bytes(DIGITS * 2), [CHANGED]),
        ("judged", swap_with_same_size_and_date, [CHANGED]),
        ("judged", Path.unlink, [CHANGED]),
        ("judged", lambda file: file.chmod(0o600), [KEPT, KEPT]),
        ("cut", lambda file: file.write_bytes(b""), [KEPT, CHANGED]),
    ],
)
def test_a_file_that_changes_meanwhile_gets_no_verdict(tmp_path, monkeypatch, decide, when, change, rows):
    file = tmp_path / "a.mp4"
    file.write_bytes(DIGITS)

    class Pipeline:
        decoder = None

        def __init__(self, *_): ...

        def select_windows(self, *_):
            if when == "judged":
                change(file)
            return passed(candidate(0), candidate(120))

        def extract(self, chosen, _):
            if when == "cut" and chosen.window.start:
                change(file)
            return Draft({}, {})

    monkeypatch.setattr(workers, "VideoPipeline", Pipeline)
    monkeypatch.setattr(workers.LastSourceCache, "probe", lambda *_, **__: SimpleNamespace(photo=None))

    assert [(row.get("error"), row["file_checksum"]) for row in decide(Clip("set", "a", str(file)))] == rows
