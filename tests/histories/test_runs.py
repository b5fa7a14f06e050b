"""Random histories with splits, runs and branches. The model knows the takes that each run has learned, and shows."""

import shutil
from dataclasses import dataclass

import pytest

from faceloom.errors import UserError
from tests.histories.history import History, run_histories
from tests.histories.runs import TRAINABLE, encode, take_down, train_briefly
from tests.histories.studio import OF_STRANGER, takes_below


@dataclass
class Run:
    learned: set[int]
    held: set[int]


def list_people(takes):
    return {take in OF_STRANGER for take in takes}


class TrainingHistory(History):
    examples = 1

    def __init__(self, tally, s3):
        super().__init__(tally, s3)
        self.studio.settings = TRAINABLE
        self.runs = {}
        self.repacks = {}
        """For the folder of each: how many videos were still unused when it was made."""

    def adapt_subjects(self, subjects):
        kept = self.add, self.drop_or_keep, self.hold_out
        usable = [name for name in self.repacks if all(map(takes_below, (self.base / name).iterdir()))]
        data = [*usable, *["out"] * bool(self.model.list_samples())]
        subjects = {change: subjects[change] for change in kept} | {
            self.take_down: len(self.runs) > 2 and subjects[self.take_down],
            self.repack_again: usable,
            self.train: data,
            self.branch: self.runs and data,
            self.delete_folder: self.runs and [*self.repacks, *self.runs],
        }
        # A history is short, so the rarest steps come first. Runs count half.
        turns = {
            change: self.tally[change.__name__] // (1 + (change in (self.train, self.branch)))
            for change, among in subjects.items()
            if among
        }
        return {change: subjects[change] for change, turn in turns.items() if turn == min(turns.values())}

    def hold_out(self, subject):
        encode(self.studio.out)  # a repack refuses a layer that lags
        super().hold_out(subject)
        self.repacks[self.model.made[-1]] = len(self.unused)

    def repack_again(self, name):
        if not takes_below(repack := self.base / name / "it") & {sample[0] for sample in self.model.list_samples()}:
            return
        self.succeed("shards repack", "--renew", "--out", self.make_room(), dataset=repack)
        self.repacks[self.model.made[-1]] = self.repacks[name]

    def branch(self, name):
        self.train(name, self.random.choice(sorted(self.runs)))

    def train(self, name, parent=None):
        wanted = {sample[0] for sample in self.model.list_samples()}
        out = self.base / f"run{len(self.told)}"
        data, held_out = self.studio.out, None
        if name != "out":
            data, held_out = self.base / name / "it", next((self.base / name).glob("*-held-out"), None)
        share = 0.5 * (name == "out" and len(list_people(wanted)) > 1 and self.random.random() < 0.7)
        start = parent and self.base / parent
        if name != "out":
            data, held_out = (half and self.renew(half, wanted, out) for half in (data, held_out))
            if not data:
                return
        try:
            told = train_briefly(out, data, held_out=held_out, parent=start, hold_out_people=share)
        except UserError as error:
            if "was trained on footage that this run holds out" not in str(error):
                raise
            assert self.runs[parent].learned & (takes_below(held_out) if held_out else wanted)
            assert not out.exists()
            self.tally["refused"] += 1
            held_out = None
            share = 0
            told = train_briefly(out, data, parent=start, hold_out_people=0)
        self.told.append(f"{out.name} from {parent}: {told}")
        held = takes_below(out)
        own = wanted - held if name == "out" else takes_below(data)
        self.runs[out.name] = run = Run(own | (self.runs[parent].learned if parent else set()), held)

        assert own | held <= wanted
        has_grown = name != "out" and self.repacks[name] != len(self.unused)
        is_shared = bool(list_people(run.learned - self.model.erased) & list_people(held))
        assert (" added to the build " in told, " shares " in told) == (has_grown, is_shared)
        assert "was not found" not in told
        assert not (run.learned - self.model.erased) & held
        self.tally.update({"grown": has_grown, "shared": is_shared, "in place": bool(share)})

    def renew(self, repack, wanted, run):
        """Return the repack, or its renewal if it has dropped samples, or None if it has no others."""
        if (takes := takes_below(repack)) <= wanted:
            return repack
        with pytest.raises(UserError, match="is out of date"):
            train_briefly(run, repack)
        self.tally["out of date"] += 1
        if not takes & wanted:
            return None
        self.succeed("shards repack", "--renew", "--out", renewed := self.make_room(), dataset=repack)
        assert takes_below(renewed) == takes & wanted
        return renewed

    def delete_folder(self, name):
        shutil.rmtree(self.base / name)
        del (self.runs if name in self.runs else self.repacks)[name]
        self.succeed("verify", "--forget", "derivatives")
        for video in self.model.videos:
            self.check_named(video.takes, "--source", self.find_key(video), "--plan")

    def erase(self, videos, *request):
        super().erase(videos, *request)
        self.check_named([take for video in videos for take in video.takes], *request)
        for name, run in self.runs.items():
            assert takes_below(self.base / name) == run.held - self.model.erased

    def check_named(self, takes, *request):
        expected = {name for name, run in self.runs.items() if (run.learned | run.held).intersection(takes)}
        assert take_down(self.studio, *request) == (expected, True)
        self.tally.update({"named runs": len(expected), "spared runs": len(self.runs) - len(expected)})


def test_runs_say_and_takedowns_name_what_the_model_says(monkeypatch, task_file):
    run_histories(TrainingHistory, monkeypatch)
