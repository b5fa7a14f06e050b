"""After a takedown, neither the catalogue nor an index has anything of a member."""

import zlib

import pyarrow.parquet as pq

from faceloom.storage.archives.index import ensure_index_folder, get_chunk_folder
from tests.builder.stand_in_builds import studio, video  # noqa: F401 - a fixture
from tests.curation.manifest.footage_trees import Listed, write


def test_a_member_is_forgotten_and_not_remembered_again(studio, run, tmp_path, monkeypatch):  # noqa: F811
    def remember():
        Listed(studio.footage, tmp_path, dataset=studio.dataset)
        answers = pq.read_table(studio.dataset / "catalogue/listing.parquet")["answer"]
        return b"".join(map(zlib.decompress, answers.to_pylist()))

    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    write(studio.footage, {"p.tgz": {"anna.mp4": video("x"), "other.mp4": video("y")}, "bare": video("z")})
    studio.build()
    (studio.dataset / "catalogue").mkdir(exist_ok=True)
    assert b"anna" in remember()
    (ensure_index_folder() / "killed.draft").write_text("anna")
    for options, holders in ((["--plan"], 2), ([], 0)):
        assert run("takedown", studio.out, "--source", "p/anna.mp4", *options)[0] == 0
        assert sum(b"anna" in file.read_bytes() for file in ensure_index_folder().iterdir()) == holders
    assert not (studio.dataset / "catalogue/listing.parquet").exists()
    assert studio.build() == []
    assert remember() == b"true"


def test_the_caches_to_clean_on_other_machines_are_named(studio, run, tmp_path, monkeypatch):  # noqa: F811
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    studio.build()
    status, *output = run("takedown", studio.out, "--source", "a.mp4")
    assert status == 0
    for folder in (ensure_index_folder(), get_chunk_folder()):
        assert f"faceloom-*/{folder.name}" in "".join(output)
