"""Neither a file that ``verify --forget`` has given up, nor a refused command, keeps removed footage anywhere."""

import re
import shutil

import pytest

from tests.histories.studio import Studio, find_embedded, find_vectors, read_texts, takes_below, work_here
from tests.shards.layered import add_latents

LOST_FILES = {
    "layers": "layers/latents.json",
    "analysis": "analysis/part-00000.json",
    "shards": "shards/part-00000.base.tar",
    "captions": "captions/part-00000.parquet",
    **{name: name for name in ("relations.parquet", "people.parquet", "copies.parquet", "stills.parquet")},
    **{name: name for name in ("decisions.jsonl", "prompts.json")},
}
HER_TAKES = {2, 3}


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    """A build with every kind of file. Anna and Ben are in block 0, and Carl in block 1."""
    studio = Studio(tmp_path_factory.mktemp("forgetting"))
    with pytest.MonkeyPatch.context() as patch:
        work_here(patch)
        studio.put("anna", 2, 3)
        studio.put("ben", 0, 1)
        studio.build(stills=1)
        studio.decide("caption", 2, "Anna waves.")
        studio.decide("drop", 3)
        studio.decide("drop", 1)
        studio.put("carl", 4, 5)
        studio.build(stills=1)
        assert [studio.run("add", "search")[0], studio.run("copies")[0]] == [0, 0]
    add_latents(studio.dataset)
    return studio


@pytest.fixture
def built(original, studio):
    shutil.copytree(original.out, studio.out)
    studio.given = original.footage
    return studio


@pytest.mark.parametrize("option", ["--source", "--person"])
@pytest.mark.parametrize("name", LOST_FILES)
def test_nothing_stays_of_her(built, name, option):
    ids = [key for key, take in built.takes().items() if take in HER_TAKES]
    person = next(person for take, _, person in built.trained("person") if take in HER_TAKES)
    lost_file = built.dataset / LOST_FILES[name]
    lost_file.write_text("{") if name in ("layers", "analysis") else lost_file.unlink()
    assert built.run("verify", "--forget", name)[0] == 0

    code, told = built.run("takedown", option, "anna.mp4" if option == "--source" else person)

    assert (code, "takedown is complete" in told) == (0, True), told
    assert not re.search("|".join([*ids, person, r"anna\.mp4", "Anna waves"]), read_texts(built.out))
    assert not (takes_below(built.out) | find_vectors(built.out)) & HER_TAKES
    assert True not in find_embedded(built.out)
    if name == "shards":  # The footage of the emptied block is still there, and Ben's comes back with its decision.
        built.build(stills=1)
        assert [take for take, _ in built.trained()] == [0, 4, 5]


def test_a_layer_without_a_record_loses_the_part_of_an_emptied_block(built):
    for name in ("layers", "shards"):
        (built.dataset / LOST_FILES[name]).unlink()
    assert built.run("verify", "--forget", "shards")[0] == 0
    files = *built.dataset.glob("shards/*.latents.*"), *built.dataset.glob("layers/latents/*")
    assert [file.name[:10] for file in files] == ["part-00001"] * 3


@pytest.mark.parametrize("refusal", ["lost captions", "other options", "invalid option", "lost decisions"])
def test_a_refused_export_loses_her_or_says_that_it_could_not(built, tmp_path, refusal):
    built.export_to(clips := tmp_path / "clips")
    assert "takedown is incomplete" in built.take_down("--source", "anna.mp4", "--no-everywhere")
    if refusal.startswith("lost"):
        (built.dataset / LOST_FILES["captions" if "captions" in refusal else "decisions.jsonl"]).unlink()
    frames = {"other options": 33, "invalid option": 6}.get(refusal, 65)

    code, told = built.run("export-clips", "--for", "musubi", "--frames", frames, "--size", "144x96", "--out", clips)

    is_kept = refusal == "lost decisions"
    assert (code, 2 in takes_below(clips), "may still hold" in " ".join(told.split())) == (2, is_kept, is_kept), told
    assert {0, 4, 5} <= takes_below(clips)
