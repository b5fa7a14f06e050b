"""What a command reads and prints does not depend on the locale."""

from pathlib import Path

import numpy as np
import pyarrow.parquet as pq
import pytest

from tests import videos
from tests.e2e.command import faceloom


@pytest.fixture
def footage(tmp_path: Path) -> Path:
    folder = tmp_path / "footage"
    folder.mkdir()
    videos.write(folder / "Müller–ışık.mp4", [np.zeros((32, 32, 3), np.uint8)] * 2, rate=5)
    return folder


@pytest.mark.usefixtures("_fresh_interpreters")
def test_the_same_files_are_the_same_clips_in_every_locale(footage: Path, tmp_path: Path) -> None:
    # Python decodes names as ASCII. Unlike ISO-8859-1, this needs no locale that a machine may lack.
    locales = {"utf8": {"PYTHONUTF8": "1"}, "ascii": {"LC_ALL": "C", "PYTHONCOERCECLOCALE": "0", "PYTHONUTF8": "0"}}
    clips = {}
    for name, locale in locales.items():
        manifest = tmp_path / f"{name}.parquet"
        faceloom("ingest", "folder", "--root", footage, "--out", manifest, environment=locale)
        clips[name] = pq.read_table(manifest).to_pylist()
    assert clips["utf8"][0]["source_key"] == "Müller–ışık.mp4"
    assert clips["ascii"] == clips["utf8"]


def test_characters_that_the_output_s_encoding_lacks_are_escaped(footage: Path, tmp_path: Path) -> None:
    manifest = tmp_path / "a–b.parquet"
    done = faceloom(
        "ingest", "folder", "--root", footage, "--out", manifest, environment={"PYTHONIOENCODING": "latin-1"}
    )
    assert r"a\u2013b.parquet: 1 video," in done.stdout
