"""Updates that the random histories do not draw."""

import pytest

from faceloom.shards.decisions.decisions import FaceSpan, ReviewDecision, append_decisions
from tests.histories.studio import find_vectors, reupload, takes_below


def test_a_rescued_clip_gets_the_caption_of_its_file(studio):
    studio.put(0, 0)
    (studio.footage / "0.txt").write_text("A man in a car.")
    assert not studio.build({"motion.max_roll_deg": 5}).samples
    place = FaceSpan(dataset="talks", source="0.mp4", t0_s=0.1, t1_s=0.1 + 65 / 16)
    append_decisions(studio.dataset, [ReviewDecision(action="cut", of="stretch", places=[place])])
    assert studio.run("review", "--update-export")[0] == 0
    assert studio.exported() == studio.trained() == [(0, "A man in a car.")]


def test_the_summary_counts_no_replaced_sample(studio, capsys):
    (studio.footage / "1.txt").write_text("A man in a car.")
    for take in (1, 3):
        studio.put(1, take)
        studio.build(quiet=take == 1)
    assert "captions: from text files for 1 of 1 sample" in capsys.readouterr().err


def test_the_vectors_follow_growth_repair_repack_reuse_and_a_takedown(studio, tmp_path, monkeypatch):
    monkeypatch.setattr("faceloom.shards.catalogue.tables.MIN_CATALOGUE_BLOCKS", 1)
    studio.put(1, 1)
    studio.build()
    assert studio.run("add", "search", "--phrase", "it=2")[0] == 0
    studio.put(2, 2)
    (studio.dataset / "shards/part-00000.base.tar").unlink()
    studio.build()
    assert studio.run("shards repack", "--out", tmp_path / "packed")[0] == 0
    studio.build(out=tmp_path / "again", reuse=studio.out)
    datasets = studio.dataset, tmp_path / "packed", tmp_path / "again/dataset"
    assert [*map(find_vectors, (*datasets, studio.dataset / "catalogue"))] == [{1, 2}] * 4
    studio.check_search(2)
    assert studio.run("takedown", "--source", "1.mp4")[0] == 0
    assert find_vectors(tmp_path) == {2}
    for dataset in datasets:
        studio.check_search(2, dataset)
        assert studio.run("verify", dataset=dataset)[0] == 0


@pytest.mark.parametrize("grows", [False, True])
def test_the_export_follows_the_selected_people_in_a_build_without_a_trainer(studio, grows):
    studio.put("a", 0)
    studio.put("b", 2)
    studio.build()
    people = {take: person for take, _, person in studio.trained("person")}
    if grows:
        studio.put("c", 3)

    studio.build(target=None, frames=None, size=None, person=[people[0]])
    assert studio.exported() == studio.trained() == [(0, "plain")]
    studio.build(target=None, frames=None, size=None, person=["all"])
    assert studio.exported()[:2] == [(0, "plain"), (2, "plain")]


def test_whole_takes_follow_growth_a_duplicate_a_cut_a_drop_and_a_takedown(studio):
    def update():
        studio.build(frames="take")
        return sorted((take, details["frames"]) for take, details, _ in studio.read_clips())

    studio.target = "folder"
    studio.put("a", 0)
    ((_, frames),) = update()
    assert frames >= 66  # The video lasts 4.3 s, and the export has 16 frames per second.

    studio.put("b", 2)
    (studio.footage / "c.mp4").write_bytes(reupload(0))
    assert update() == [(0, frames), (2, frames)]
    studio.decide("cut", 2)
    assert update() == [(0, frames), (2, frames)]
    studio.decide("drop", 2)
    assert update() == [(0, frames)]
    studio.take_down("--source", "a.mp4")
    assert takes_below(studio.out) == {2}
