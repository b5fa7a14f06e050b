"""Updates that the random histories do not draw."""

from faceloom.shards._format.decisions import Decision, Place, append_decisions


def test_a_rescued_clip_gets_the_caption_of_its_file(studio):
    studio.put(0, 0)
    (studio.footage / "0.txt").write_text("A man in a car.")
    assert not studio.build({"motion.max_roll_deg": 5}).samples
    place = Place(dataset="talks", source="0.mp4", t0_s=0.1, t1_s=0.1 + 65 / 16)
    append_decisions(studio.dataset, [Decision(action="cut", of="stretch", places=[place])])
    assert studio.run("review", "--update-export")[0] == 0
    assert studio.exported() == studio.trained() == [(0, "A man in a car.")]


def test_the_summary_counts_no_replaced_sample(studio, capsys):
    (studio.footage / "1.txt").write_text("A man in a car.")
    for take in (1, 3):
        studio.put(1, take)
        studio.build(quiet=take == 1)
    assert "captions: from text files for 1 of 1 sample" in capsys.readouterr().err
