"""Random histories of takedowns and held-out videos, among copies, namesakes, duplicates and links.

The model is the set of takes that each folder serves. After every step, each folder must serve exactly that set, so
nothing that was removed or held out is served, and nothing else is lost.

The build ``jan`` changes. The independent build ``feb`` has other videos under the same names and clip ids, and one of
the same videos under another name.
"""

import shutil
import tempfile
from collections import Counter
from dataclasses import dataclass, field
from pathlib import Path

import pytest
from hypothesis import note
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, rule

import faceloom
from faceloom.errors import UserError
from faceloom.storage.whole_files import files_below
from tests.histories.history import run_histories
from tests.histories.studio import (
    EXPORT_OPTIONS,
    OF_STRANGER,
    TAKES,
    Studio,
    copy_over,
    recognise,
    reupload,
    takes_below,
    takes_in,
)

FOOTAGE = ".tar", ".mp4"


@dataclass(eq=False)
class Folder:
    """A build, or a repack or export that was made from ``origin``. A copy of a build is a build, and has no origin."""

    path: Path
    kind: str
    takes: set[int]
    origin: "Folder | None" = None
    removed: set[int] = field(default_factory=set)

    def descends_from(self, others):
        return self in others or (self.origin is not None and self.origin.descends_from(others))

    def list_files(self, takes=TAKES):
        return [file for file in files_below(self.path) if file.suffix in FOOTAGE and takes_in(file) & {*takes}]

    def __repr__(self):
        return self.path.name


class RemovalHistory(RuleBasedStateMachine):
    examples = 1
    must_reach = (
        "held-out video with a duplicate",
        "split with a duplicate",
        "takedown with a duplicate",
        "takedown from a derivative",
        "takedown that spares the derivatives of an original",
        "takedown that spares a copy",
        "takedown behind a symbolic link",
        "takedown behind a hard link",
        "take_down_only_here",
        "repeat that spares a namesake",
        "repeat that cleans a backup",
        "repeat_request",
    )

    def __init__(self, tally, _s3):
        super().__init__()
        self.base = Path(tempfile.mkdtemp()).resolve()
        self.tally = tally
        self.told = []
        self.turns = Counter()
        self.studio = Studio(self.base / "january", self.base / "jan", "videos")
        self.names = {}
        """The names of the files in ``jan`` that show each take."""
        self.copies = []
        self.elsewhere = {}
        """For each file that is a link, its target or its other hard link."""

    def teardown(self):
        note("\n".join(self.told))
        shutil.rmtree(self.base)

    @initialize(random=st.randoms(use_true_random=True))
    def begin(self, random):
        self.random = random
        self.tally["histories"] += 1
        takes = random.sample(TAKES, len(TAKES))
        for take in takes[:7]:
            self.studio.put(take, take)
            self.names[take] = [f"{take}.mp4"]
        self.studio.build()

        other = Studio(self.base / "february", self.base / "feb", "videos")
        for name, take in zip([*takes[:3], "twin"], [*takes[7:], takes[0]], strict=True):
            other.put(name, take)
        other.build()
        self.with_namesakes = {*takes[:3]}
        self.jan = Folder(self.studio.out, "build", {*takes[:7]})
        self.feb = Folder(other.out, "build", {*takes[7:], takes[0]})
        self.folders = [self.jan, self.feb]
        self.add_duplicate(takes[1])

    @rule()
    def step(self):
        takes = sorted(self.jan.takes)
        duplicated = [take for take in takes if len(self.names[take]) > 1]
        family = [folder for folder in self.folders if folder.descends_from([self.jan])]
        made = [folder for folder in family if folder.origin and folder.takes]
        datasets = [folder for folder in (*family, *self.copies) if folder.kind != "export" and folder.takes]
        removable = len(takes) > 2 and [take for take in takes if any(take in folder.takes for folder in made)]
        subjects = {
            self.add_duplicate: [take for take in takes if take not in duplicated],
            self.hold_out: duplicated,
            self.split: duplicated and len({take in OF_STRANGER for take in takes}) > 1 and [self.jan],
            self.repack: datasets,
            self.export: [folder for folder in datasets if folder.kind == "build"],
            self.copy: made and [self.jan],
            self.take_down: removable and ([take for take in removable if take in self.with_namesakes] or removable),
            self.take_down_only_here: removable,
            self.take_down_from_copy: removable and [copy for copy in self.copies if copy.takes & {*removable}],
            self.link_symbolically: removable and [self.jan, *made],
            self.link_hard: removable and [self.jan, *made],
            self.repeat_on_namesakes: self.jan.removed & self.with_namesakes and [self.feb],
            self.repeat_on_backup: [copy for copy in self.copies if copy.takes & self.jan.removed],
            self.repeat_request: sorted(self.jan.removed),
        }
        # A history is short, so the rarest steps come first.
        turns = {change: self.turns[change] for change, among in subjects.items() if among}
        change = self.random.choice([change for change, turn in turns.items() if turn == min(turns.values())])
        subject = self.random.choice(subjects[change])
        self.told.append(f"{change.__name__} {subject}")
        self.tally[change.__name__] += 1
        self.turns[change] += 1
        change(subject)
        self.check()

    def add_duplicate(self, take):
        """The first one has other bytes than its original. Every build also tries to bring back the removed files."""
        name = f"again{take}.mp4"
        is_identical = self.turns[self.add_duplicate] % 2
        original = self.studio.footage / self.names[take][0]
        (self.studio.footage / name).write_bytes(original.read_bytes() if is_identical else reupload(take))
        self.names[take].append(name)
        self.studio.build()

    def hold_out(self, take):
        """Whichever version is listed, a plain condition excludes both, or is refused with one that does."""
        expected = self.jan.takes - {take}
        for name in self.names[take]:
            (table := self.base / "exam.txt").write_text(name)
            self.succeed(self.jan, "measure", "--table", table, "--replace")
            for kind, command in (("repack", ["shards repack"]), ("export", ["export-clips", *EXPORT_OPTIONS])):
                out = self.make_path()
                code, told = self.run(self.jan, *command, "--where", "exam IS NULL", "--out", out)
                if code:
                    assert (code, "with_copies" in told, takes_below(out)) == (2, True, set()), told
                    self.succeed(self.jan, *command, "--where", "NOT with_copies(exam)", "--out", out)
                self.tally["refused condition" if code else "held-out video with a duplicate"] += 1
                self.folders.append(Folder(out, kind, {*expected}, self.jan))

    def split(self, build):
        self.succeed(build, "shards repack", "--hold-out-people", 0.5, "--out", out := self.make_path())
        strangers = build.takes & OF_STRANGER
        held_out = out.with_name(f"{out.name}-held-out")
        held_takes = strangers if takes_below(held_out) & strangers else build.takes - strangers
        self.folders.append(Folder(out, "repack", build.takes - held_takes, build))
        self.folders.append(Folder(held_out, "repack", held_takes, build))
        self.tally["split with a duplicate"] += 1

    def repack(self, dataset):
        self.succeed(dataset, "shards repack", "--out", out := self.make_path())
        self.folders.append(Folder(out, "repack", {*dataset.takes}, dataset))

    def export(self, build):
        self.succeed(build, "export-clips", *EXPORT_OPTIONS, "--out", out := self.make_path())
        self.folders.append(Folder(out, "export", {*build.takes}, build))

    def copy(self, build):
        copy_over(build.path, out := self.make_path())
        self.copies.append(Folder(out, "build", {*build.takes}, removed={*build.removed}))
        self.folders.append(self.copies[-1])

    def take_down(self, take):
        self.tally["takedown with a duplicate"] += len(self.names[take]) > 1
        self.tally["takedown that spares a copy"] += any(take in copy.takes for copy in self.copies)
        self.erase([self.jan], {take}, "--source", self.random.choice(self.names[take]))

    def take_down_only_here(self, take):
        """Without its derivatives, a takedown is incomplete. A plain repeat completes it."""
        code, told = self.run(self.jan, "takedown", "--source", self.names[take][0], "--no-everywhere")
        assert (code, "incomplete" in told) == (1, True), told
        self.jan.takes.remove(take)
        self.jan.removed.add(take)
        self.check()
        self.erase([self.jan], {take})

    def take_down_from_copy(self, copy):
        made = [folder for folder in self.folders if folder.origin is self.jan]
        take = self.random.choice(sorted(copy.takes & self.jan.takes))
        self.tally["takedown that spares the derivatives of an original"] += any(take in each.takes for each in made)
        self.erase([copy], {take}, "--source", self.names[take][0])

    def link_symbolically(self, folder):
        self.link(folder, lambda file, other: file.symlink_to(file.rename(other)))

    def link_hard(self, folder):
        self.link(folder, lambda file, other: other.hardlink_to(file))

    def link(self, folder, make_link):
        """Link all of a folder's footage, and take one video down. The links to other footage must not matter."""
        (disk := self.base / f"disk{len(self.told)}").mkdir()
        for file in folder.list_files():
            self.elsewhere[file] = disk / file.name
            make_link(file, self.elsewhere[file])
        self.take_down(self.random.choice(sorted(folder.takes & self.jan.takes)))
        self.check()

        for file, other in self.elsewhere.items():
            if file.is_symlink():
                other.replace(file)
        shutil.rmtree(disk)
        self.elsewhere = {}

    def repeat_on_namesakes(self, other):
        self.tally["repeat that spares a namesake"] += 1
        self.repeat(other)

    def repeat_on_backup(self, copy):
        self.tally["repeat that cleans a backup"] += 1
        self.repeat(copy)

    def repeat(self, other):
        """Without a request, what was taken down from either build goes from both.

        Footage that neither has any longer cannot be compared, so the user must look for its duplicates.
        """
        is_gone = bool((self.jan.removed ^ other.removed) - self.jan.takes - other.takes)
        self.erase(self.random.sample([self.jan, other], 2), self.jan.removed | other.removed, *["--checked"] * is_gone)

    def repeat_request(self, take):
        self.erase([self.jan], {take}, "--source", self.names[take][0])

    def erase(self, builds, takes, *request):
        """Run a takedown that must remove ``takes`` from ``builds`` and all that was made from them."""
        reached = [folder for folder in self.folders if folder.descends_from(builds)]
        files = [file for folder in reached for file in folder.list_files(takes)]
        links = {file: self.elsewhere[file] for file in files if file in self.elsewhere}
        # A symbolic link tells where the footage stays. A hard link tells only that it does.
        named = [other if file.is_symlink() else file for file, other in links.items()]
        is_hard = any(not file.is_symlink() for file in links)
        self.tally["takedown behind a symbolic link"] += any(file.is_symlink() for file in links)
        self.tally["takedown behind a hard link"] += is_hard
        self.tally["takedown from a derivative"] += any(folder.origin and folder.takes & takes for folder in reached)
        command = builds[0], "takedown", *(build.path for build in builds[1:]), *request
        before = {other: other.read_bytes() for other in self.elsewhere.values()}

        if links:
            told = self.run(*command, "--plan")[1]
            assert [path for path in named if str(path) not in told] == [], told
            self.check()
        for folder in reached:
            folder.takes -= takes
            folder.removed |= takes
        for _ in range(2 if links else 0):
            code, told = self.run(*command)
            assert (code, [path for path in named if str(path) not in told]) == (1, []), told
            self.check()
        for other in links.values():
            assert other.read_bytes() == before.pop(other)
            other.unlink()

        self.succeed(*command, *["--checked"] * is_hard)
        assert {other: other.read_bytes() for other in before} == before

    def check(self):
        for folder in self.folders:
            expected = sorted(folder.takes)
            assert takes_below(folder.path, FOOTAGE) == folder.takes, folder
            dataset = folder.path / "dataset" if folder.kind == "build" else folder.path
            export = folder.path / "export" if folder.kind == "build" else folder.path
            if folder.kind != "repack":
                assert sorted(recognise(clip.read_bytes()) for clip in export.glob("videos/*.mp4")) == expected, folder
            if folder.kind != "export" and expected:
                takes = self.studio.takes(dataset=dataset)
                has_missed = any(folder.descends_from([each]) and folder.takes & each.removed for each in self.folders)
                if has_missed:
                    with pytest.raises(UserError, match="taken down from"):
                        faceloom.open(dataset).samples(["clip_id"])
                scope = "stored" if has_missed else "training"
                ids = faceloom.open(dataset).samples(["clip_id"], scope=scope)["clip_id"].to_pylist()
                assert sorted(map(takes.get, ids)) == expected, folder
                # Any reader of tars may get a repack, so it has no sample that training would skip.
                assert folder.kind == "build" or sorted(takes.values()) == expected, folder

    def make_path(self):
        return self.base / f"made{len(self.folders):02}"

    def run(self, folder, *command):
        self.told.append(f"  {folder}: {' '.join(map(str, command))}")
        return self.studio.run(*command, dataset=folder.path)

    def succeed(self, *command):
        code, told = self.run(*command)
        assert code == 0, told


def test_nothing_removed_or_held_out_is_served_and_nothing_else_is_lost(monkeypatch, task_file):
    run_histories(RemovalHistory, monkeypatch)
