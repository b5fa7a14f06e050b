"""Random histories with overlapping commands, rejected duplicates, mixes and repacks that are out of date.

The model is the set of takes that each folder stores. After every step, each must store exactly that set, and each reader
must get it without what was dropped. So nothing that was removed is served, and nothing else is lost.

The build ``jan`` changes. The independent build ``feb`` has a take of its own, and some of ``jan``'s files under other names.
"""

import shlex
import shutil
import tempfile
from collections import Counter
from contextlib import contextmanager
from importlib import import_module
from pathlib import Path
from unittest.mock import patch

import pyarrow as pa
import pytest
from hypothesis import note
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, rule

import faceloom
from faceloom.errors import UserError
from faceloom.shards.side_tables.receipts import read_receipts
from faceloom.usable.samples import find_usable_samples
from tests.histories.history import run_histories
from tests.histories.runs import TRAINABLE, train_briefly
from tests.histories.studio import EXPORT_OPTIONS, TAKES, Studio, read_texts, rejected_upload, takes_below

FOOTAGE = ".tar", ".mp4"
TAKEDOWN_STEPS = [f"faceloom.takedown.derivatives.takedown.{name}" for name in ("find", "take_down", "remove_indexes")]
REPACK_STEPS = [f"faceloom.managing.repack.{name}" for name in ("create_derived_dataset", "copy_blocks", "update_card")]


@contextmanager
def interleaved(step, other):
    """Run ``other`` once, just before the function ``step`` is first called."""
    module, _, name = step.rpartition(".")
    function, pending = getattr(import_module(module), name), [other]

    def call(*arguments, **options):
        if pending:
            pending.pop()()
        return function(*arguments, **options)

    with patch(step, call):
        yield
    assert not pending


class OverlapHistory(RuleBasedStateMachine):
    examples = 1
    must_reach = (
        "begin_during_takedown",
        "take_down_during_repack",
        "repack_twice",
        "take_down_by_rejected_name",
        "renew",
        "mix without a dropped take",
        "mix without a removed take",
    )

    def __init__(self, tally, _s3):
        super().__init__()
        self.base, self.tally, self.turns, self.told = Path(tempfile.mkdtemp()), tally, Counter(), []
        self.jan, self.feb = (Studio(self.base / name, name=name) for name in ("jan", "feb"))

    def teardown(self):
        note("\n".join(self.told))
        shutil.rmtree(self.base)

    @initialize(random=st.randoms(use_true_random=True))
    def begin(self, random):
        self.random = random
        self.own, *takes = TAKES[:8]
        self.takes, self.dropped, self.rejected, self.repacks, self.exports = {*takes}, set(), set(), {}, {}
        for take in takes:
            self.jan.put(take, take)
        self.shared = {*takes[::2]}
        self.feb.put("own", self.own)
        for take in self.shared:
            self.feb.put(f"upload{take}", take)
        self.jan.build()
        self.feb.build()

    @rule()
    def step(self):
        served = self.takes - self.dropped
        spare = served if len(served) > 1 else set()
        subjects = {
            self.repack_twice: served,
            self.add_rejected: spare and served - self.rejected,
            self.begin_during_takedown: spare - self.rejected,
            self.take_down_during_repack: spare - self.rejected,
            self.take_down_by_rejected_name: spare & self.rejected,
            self.drop: self.repacks and (spare - self.rejected) & self.shared,
            self.renew: [out for out, takes in self.repacks.items() if takes & self.dropped and takes - self.dropped],
        }
        turns = {change: self.turns[change] for change, among in subjects.items() if among}
        change = self.random.choice([change for change, turn in turns.items() if turn == min(turns.values())])
        subject = self.random.choice(sorted(subjects[change]))
        self.told.append(f"{change.__name__} {subject}")
        self.tally[change.__name__] += 1
        self.turns[change] += 1
        change(subject)
        self.check()

    def repack_twice(self, _):
        def repack_again():
            code, told = self.jan.run("shards repack", "--out", out)
            assert (code, "is being written" in told) == (2, True), told

        with interleaved(self.random.choice(REPACK_STEPS[1:]), repack_again):
            self.succeed("shards repack", "--out", out := self.make_path())
        self.succeed("verify", dataset=out)
        self.repacks[out] = self.takes - self.dropped

    def add_rejected(self, take):
        (self.jan.footage / f"worse{take}.mp4").write_bytes(rejected_upload(take))
        self.rejected.add(take)
        self.jan.build()

    def begin_during_takedown(self, take):
        def begin_others():
            for command, *options in (("shards repack",), ("export-clips", *EXPORT_OPTIONS)):
                code, told = self.jan.run(command, *options, "--out", out)
                assert (code, "is in use" in told, out.exists()) == (2, True, False), told

        out = self.make_path()
        with interleaved(self.random.choice(TAKEDOWN_STEPS), begin_others):
            self.take_down(take)
        self.jan.export_to(out)
        self.exports[out] = self.takes - self.dropped

    def take_down_during_repack(self, take):
        """The takedown is complete at once only if the repack has not begun to copy."""
        step, verdicts = self.random.choice(REPACK_STEPS), []
        with interleaved(step, lambda: verdicts.append(self.jan.take_down("--source", f"{take}.mp4"))):
            code, told = self.jan.run("shards repack", "--out", out := self.make_path())
        assert (code, "a takedown has changed" in told, out.exists()) == (2, True, False), told
        assert ("is incomplete" in verdicts[0]) == (step != REPACK_STEPS[0])
        self.take_down(take)

    def take_down_by_rejected_name(self, take):
        self.take_down(take, f"worse{take}.mp4")

    def take_down(self, take, name=None):
        self.succeed("takedown", "--source", name or f"{take}.mp4")
        for takes in (self.takes, *self.repacks.values(), *self.exports.values()):
            takes.discard(take)
        assert f"worse{take}.mp4" not in read_texts(self.jan.out)

    def drop(self, take):
        self.jan.decide("drop", take)
        self.dropped.add(take)
        self.jan.build()

    def renew(self, repack):
        code, told = self.jan.run("export-clips", *EXPORT_OPTIONS, "--out", self.make_path(), dataset=repack)
        assert (code, "is out of date" in told) == (2, True), told
        shards, command, dataset, *options = shlex.split(told.rpartition("run: faceloom ")[2])
        self.succeed(f"{shards} {command}", *options, dataset=dataset)
        self.repacks[Path(options[-1])] = self.repacks[repack] - self.dropped

    def check(self):
        served = self.takes - self.dropped
        assert takes_below(self.jan.dataset, FOOTAGE) == self.takes
        assert [take for take, _ in self.jan.exported()] == self.read(self.jan.dataset) == sorted(served)
        for folder, takes in (self.repacks | self.exports).items():
            assert takes_below(folder, FOOTAGE) == takes, folder
        for repack, takes in self.repacks.items():
            if takes & self.dropped:
                with pytest.raises(UserError, match="is out of date"):
                    self.read(repack)
            elif takes:
                assert self.read(repack) == sorted(takes)
        assert not [*self.base.glob(".*")]

        # Nobody has cleaned ``feb``. Beside ``jan``, it must still not give what was dropped or removed there.
        assert self.read(self.feb.dataset) == sorted({self.own, *self.shared})
        mixed = self.random.sample([self.jan.dataset, self.feb.dataset], 2)
        if read_receipts(self.jan.dataset):
            with pytest.raises(UserError, match="has not had a takedown"):
                self.read(*mixed)
        assert self.read(*mixed, is_refused=bool(read_receipts(self.jan.dataset))) == sorted({self.own, *served})
        self.tally["mix without a dropped take"] += bool(self.shared & self.dropped)
        self.tally["mix without a removed take"] += bool(self.shared - self.takes)

    def read(self, *datasets, is_refused=False):
        takes = {key: take for dataset in datasets for key, take in self.jan.takes(dataset=dataset).items()}
        if is_refused:  # The rule still applies where nothing is refused, as in reports.
            rows = pa.concat_tables(
                each.table.read(["clip_id"]) for each in find_usable_samples(datasets, work="update")
            )
        else:
            rows = faceloom.open([*datasets] if datasets[1:] else datasets[0]).samples(["clip_id"])
        return sorted(map(takes.get, rows["clip_id"].to_pylist()))

    def make_path(self):
        return self.base / f"made{len(self.told)}"

    def succeed(self, *command, **options):
        code, told = self.jan.run(*command, **options)
        assert code == 0, told


def test_overlapping_commands_leave_what_the_model_says(monkeypatch, task_file):
    run_histories(OverlapHistory, monkeypatch)


@pytest.fixture
def talks(studio):
    studio.settings = TRAINABLE
    studio.put("a", 0)
    studio.put("b", 1)
    studio.build()
    return studio


def test_a_rebuild_gets_no_footage_of_a_takedown_that_overlaps_with_it(talks, tmp_path):
    def rebuild(refusal):
        with pytest.raises(UserError, match=refusal):
            talks.build(out=tmp_path / "again", reuse=talks.out)

    with interleaved("faceloom.builder.steps.curate.fetch_large_models", lambda: talks.take_down("--source", "a.mp4")):
        rebuild("a takedown has changed")
    talks.build(out=tmp_path / "again", reuse=talks.out)
    assert takes_below(tmp_path / "again", FOOTAGE) == {1}

    shutil.rmtree(tmp_path / "again")
    talks.run("verify", "--forget", "derivatives")
    with interleaved(TAKEDOWN_STEPS[1], lambda: rebuild("is in use")):
        assert "is complete" in talks.take_down("--source", "b.mp4")
    assert takes_below(tmp_path / "again", FOOTAGE) == set()


def test_no_run_begins_during_a_takedown(talks, tmp_path):
    def train():
        with patch("tests.histories.runs.encode"), pytest.raises(UserError, match="is in use"):
            train_briefly(tmp_path / "second", talks.out)

    train_briefly(tmp_path / "first", talks.out)
    with interleaved(TAKEDOWN_STEPS[1], train):
        assert "is complete" in talks.take_down("--source", "a.mp4")
    assert takes_below(tmp_path / "second") == set()
