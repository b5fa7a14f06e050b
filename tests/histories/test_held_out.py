"""Random histories of an export with ``--hold-out-people``, in which the man and the stranger must keep their sides."""

import json
import shlex
import tomllib
from pathlib import Path

import pytest

from faceloom.errors import UserError
from faceloom.exports.tars import contents, volumes
from faceloom.shards.decisions.decisions import ReviewDecision, append_decisions
from faceloom.shards.decisions.places import get_face_span, read_sample_spans
from tests.histories.history import History, run_histories
from tests.histories.studio import OF_STRANGER, Studio, recognise, reupload, unpack


class SplitStudio(Studio):
    """Only the first build of each folder passes the option."""

    def build(self, settings=None, out=None, **options):
        if not ((out or self.out) / "export/export.json").exists():
            options = {"hold_out_people": 0.5} | options
        return super().build(settings, out, **options)

    def read_clips(self):
        for is_held_out in (False, True):
            yield from self.read_side(is_held_out)

    def read_side(self, is_held_out):
        """What :meth:`Studio.read_clips` yields, for the tars or lists of one side."""
        for each in unpack(self.export / "validation" if is_held_out else self.export).values():
            details = json.loads(each["meta.json"]) | {"caption": each["prompt.txt"].decode()}
            yield recognise(each["video.mp4"]), details, recognise(each["reference.jpg"])
        if self.target == "musubi":
            datasets = tomllib.loads((self.export / "dataset.toml").read_text())["datasets"]
            lists = [Path(each["video_jsonl_file"]) for each in datasets if "video_jsonl_file" in each]
            for path in [self.export / "validation.jsonl"] if is_held_out else lists:
                for row in map(json.loads, path.read_text().splitlines()):
                    yield recognise((self.export / row["video_path"]).read_bytes()), row, None

    def sides(self):
        """The takes for training, and those for validation."""
        return [sorted(take for take, *_ in self.read_side(is_held_out)) for is_held_out in (False, True)]


class SplitHistory(History):
    left_out, examples = ("join", "cut_again", "cut_stills", "edit_configuration", "export_elsewhere"), 1
    must_reach = ("add", "cut", "drop_or_keep", "take_down", "both sides")

    def __init__(self, tally, s3):
        super().__init__(tally, s3)
        self.studio.__class__ = SplitStudio
        self.side_of_take = {}

    def adapt_subjects(self, subjects):
        # A new export is refused unless it has footage for both sides.
        takes = {take for take, *_ in self.model.list_samples()} & self.model.list_present()
        if len({self.side_of_take.get(take) for take in takes} - {None}) < 2:
            subjects = subjects | {self.build_anew: None, self.hold_out: None}
        # After a rebuild, the name of an overwritten video means other footage in each build, which a takedown refuses.
        if self.model.named:
            subjects = subjects | {self.take_down: [each for each in subjects[self.take_down] if not each.former]}
        favourites = self.add, self.cut, self.drop_or_keep, self.take_down, self.build_anew, self.damage_export
        return self.favour(super().adapt_subjects(subjects), favourites)

    def hold_out(self, video):
        super().hold_out(video)
        assert all(self.side_of_take.get(take, side) == side for side in (0, 1) for take in self.model.sides[side])

    def check_export(self):
        super().check_export()
        sides = self.studio.sides()
        self.tally["both sides"] += all(sides)
        assert {take in OF_STRANGER for take in sides[0]}.isdisjoint(take in OF_STRANGER for take in sides[1])
        for side, takes in enumerate(sides):
            assert [self.side_of_take.setdefault(take, side) for take in takes] == [side] * len(takes)


class PackedSplitHistory(SplitHistory):
    target = "webdataset"


@pytest.mark.parametrize("history", [SplitHistory, PackedSplitHistory])
def test_people_keep_their_sides_whatever_happens(monkeypatch, task_file, history):
    monkeypatch.setattr(contents, "BLOCKS_PER_VOLUME", 2)
    monkeypatch.setattr(volumes, "SHARD_BYTES", 1_200_000)
    run_histories(history, monkeypatch)


@pytest.fixture
def split_studio(studio):
    """The man has three takes and the stranger two, so that only the stranger can be held out."""
    studio.__class__ = SplitStudio
    studio.put("a", 0, 1)
    studio.put("b", 2, 3)
    studio.put("c", 4)
    return studio


def decide_on_people(studio, action, take, other_take):
    spans = {row["clip_id"]: row for row in read_sample_spans(studio.dataset).to_pylist()}
    places = {own: [get_face_span(spans[key], key)] for key, own in studio.takes().items()}
    decision = ReviewDecision(action=action, of="person", places=places[take], others=places[other_take])
    append_decisions(studio.dataset, [decision])
    code, told = studio.run("review", "--update-export")
    assert code == 0, told
    return told


@pytest.mark.parametrize("target", ["musubi", "webdataset"])
def test_the_sides_follow_a_duplicate_a_split_and_a_merge_of_people(split_studio, target):
    studio = split_studio
    studio.target = target
    studio.build()
    (studio.footage / "again.mp4").write_bytes(reupload(6))
    studio.put("d", 6)
    studio.build()
    assert studio.sides() == [[0, 1, 4], [2, 3, 6]]

    decide_on_people(studio, "split", 4, 0)
    assert studio.sides() == [[0, 1, 4], [2, 3, 6]]
    assert "moved between validation and training" in decide_on_people(studio, "merge", 2, 4)
    assert studio.sides() == [[0, 1, 2, 3, 4, 6], []]


def test_suggested_commands_keep_the_option(split_studio):
    studio = split_studio
    studio.build()
    with pytest.raises(UserError) as refusal:
        studio.build({"motion.max_roll_deg": 41})
    told = studio.run("what-if", "--set", "motion.max_roll_deg=41")[1]
    for text in (str(refusal.value), told):
        assert " ".join(text.split()).count("--hold-out-people 0.5") == 1, text

    # The command of the refusal holds out the same people, and its own `try:` line keeps the option too.
    _, footage, *arguments = shlex.split(str(refusal.value).rpartition("faceloom ")[2])
    code, told = studio.run("build", *arguments, dataset=footage)
    assert (code, "--hold-out-people 0.5" in told.partition("try:")[2]) == (0, True), told
    studio.out = Path(arguments[arguments.index("--out") + 1])
    assert studio.sides() == [[0, 1, 4], [2, 3]]


@pytest.mark.parametrize(
    ("options", "cause"),
    [
        ({"target": None, "frames": None, "size": None}, "pass --for"),
        ({"target": "ai-toolkit"}, "whole folder"),
        ({"stills": 2}, "no stills"),
        ({"settings": {"people.find": False}}, "people.find"),
    ],
)
def test_a_build_is_refused_before_any_footage_is_processed(split_studio, options, cause):
    with pytest.raises(UserError, match=f"--hold-out-people.*{cause}"):
        split_studio.build(**options)
    assert not split_studio.dataset.exists()


def test_the_stills_of_a_dataset_stay_out_of_a_split_export(split_studio, tmp_path):
    split_studio.build(hold_out_people=None, stills=1)
    assert len(split_studio.stills()) == 2
    options = "--for", "musubi", "--frames", 65, "--size", "144x96", "--hold-out-people", 0.5
    code, told = split_studio.run("export-clips", *options, "--out", out := tmp_path / "split")
    assert (code, "does not include the dataset's stills" in told, list(out.glob("images/*"))) == (0, True, []), told
    with pytest.raises(UserError, match="without --hold-out-people"):
        split_studio.build(hold_out_people=0.5)
