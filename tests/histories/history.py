"""Run random histories of a build, and compare them with a plain model of what training and the export should hold."""

import json
import os
import re
import shutil
import tempfile
from collections import Counter
from concurrent.futures import wait
from copy import deepcopy
from dataclasses import dataclass, field, replace
from itertools import count
from pathlib import Path
from unittest.mock import patch

import numpy as np
import pytest
from hypothesis import HealthCheck, Phase, note, seed, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, rule, run_state_machine_as_test

import faceloom
from faceloom.audit.marks.spot_check import sample_spot_check
from faceloom.errors import UserError
from faceloom.shards.cache import ShardCache
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.decisions.decisions import ReviewDecision, SpotCheckAnswer, append_decisions
from faceloom.storage import whole_files as storage
from faceloom.storage.location import location
from tests.histories.studio import (
    OF_STRANGER,
    TAKES,
    Studio,
    copy_over,
    find_embedded,
    find_vectors,
    list_sample_ids,
    read_texts,
    recognise,
    search_shards,
    takes_below,
    takes_in,
    work_here,
)

NAMES = "anna", "ben"
STEPS, TEXTS = 15, ["He smiles.", "He frowns.", None]


class Stopped(BaseException):
    pass


@dataclass
class Video:
    """``takes`` are in its file, which is called ``names[-1]``. ``former`` has the labels of overwritten takes."""

    takes: list[int]
    names: list[str]
    exists: bool = True
    listed: bool = True
    text: str | None = None
    licence: str = "unknown"
    former: dict[int, tuple] = field(default_factory=dict)
    restorable: bool = False
    restored: bool = False
    has_row: bool = True
    table: str = "talks.csv"

    @property
    def is_present(self):
        return self.exists and self.listed

    @property
    def is_stranger(self):
        return self.takes[0] in OF_STRANGER


@dataclass
class Model:
    """The decisions are by take."""

    videos: list[Video] = field(default_factory=list)
    dropped: set[int] = field(default_factory=set)
    cut: set[int] = field(default_factory=set)
    texts: dict[int, str] = field(default_factory=dict)
    unchosen: set[int] = field(default_factory=set)
    erased: set[int] = field(default_factory=set)
    barred: list[list[int]] = field(default_factory=list)
    """The takes of each file that was taken down."""
    sides: list[set[int]] = field(default_factory=lambda: [set(), set()])
    """The last split: for training, and held out."""
    made: list[str] = field(default_factory=list)
    """The folders with what was made from the dataset."""
    named: list[str] = field(default_factory=list)
    """The folders that a takedown must name: copies of the build, and the builds that it has reused."""
    cut_before: set[int] = field(default_factory=set)
    """The takes that the export can give without their footage."""
    sought: int | None = None
    """The take that the kept phrase means."""

    def list_labels(self):
        labels = {take: (each.text, each.licence) for each in self.videos if each.listed for take in each.takes}
        return labels | {take: old for each in self.videos if each.restored for take, old in each.former.items()}

    def list_present(self):
        return {take for each in self.videos if each.is_present for take in each.takes}

    def list_samples(self):
        return sorted(
            (take, self.texts.get(take) or text or "plain", licence)
            for take, (text, licence) in self.list_labels().items()
            if take not in self.dropped | (self.unchosen - self.cut)
        )


class Reader:
    """A training run. Its ``order`` of takes was read before anything changed."""

    def __init__(self, dataset, cache):
        self.open = lambda state=None: faceloom.open(dataset).loader(["video.mp4"], 4, state=state, cache=cache)
        with self.open() as loader:
            self.order = [self.read(loader) for _ in range(2 * STEPS)]
        self.takes, self.loader = {take for batch in self.order for take in batch}, self.open()
        self.gaps = set()

    def read(self, loader):
        return [recognise(bytes(video)) for video in next(loader)["video.mp4"]]

    def finish_reading_ahead(self):
        """Wait for the loader's threads, which would replace any sample that they find damaged."""
        wait(row for batch in self.loader._pending for row in batch.rows)

    def check(self, erased):
        with self.open(self.loader.state()) as resumed:
            assert self.read(resumed) == (takes := self.read(self.loader))
        assert {*takes} <= self.takes - erased
        assert all(was == take or was in erased | self.gaps for was, take in zip(self.order.pop(0), takes, strict=True))


class History(RuleBasedStateMachine):
    """Hypothesis draws only the seed. Its own choices would repeat a few kinds of step in each history."""

    target, left_out, examples = "musubi", (), 2
    must_reach = ()
    """What the default histories must count at least once, so that a new rule or seed cannot make them miss it."""

    def __init__(self, tally, s3):
        super().__init__()
        self.folder, self.tally, self.s3 = Path(tempfile.mkdtemp()), tally, s3
        self.base = location(f"s3://footage/{self.folder.name}") if s3 else self.folder
        self.studio, self.model, self.unused = Studio(self.folder, self.base / "out"), Model(), [*TAKES[::2]]
        self.edits, self.backup, self.told, self.reader = "", None, [], None
        self.studio.target, self.table, self.is_erasing = self.target, "talks.csv", False
        self.mirrors, self.retired, self.removed, self.unknown = [], [], Counter(), {}
        self.turns = Counter()  # Unlike the tally, this starts afresh when Hypothesis repeats a failed history.

    def teardown(self):
        note("\n".join(self.told))
        self.stop_reading()
        shutil.rmtree(self.folder)
        if self.s3:
            self.s3.empty()

    @initialize(random=st.randoms(use_true_random=True))
    def begin(self, random):
        self.random, self.by_list = random, random.random() < 0.4
        self.has_names = self.by_list and random.random() < 0.5
        self.tally["histories"] += 1
        self.shoot()
        self.add()

    @rule()
    def step(self):
        videos, samples = self.model.videos, self.model.list_samples()
        present, listed = [each for each in videos if each.is_present], [each for each in videos if each.listed]
        # A build refuses a folder or list without any video.
        spare = [each for each in videos if any(other is not each and other.table == each.table for other in present)]
        names = Counter(name for each in videos for name in each.names)
        # Receipts know a file by its path, so a takedown also restricts the other videos of that name.
        unique = [each for each in videos if all(names[name] + self.retired.count(name) == 1 for name in each.names)]
        plain = videos == unique and not any(each.former for each in videos) and not self.retired
        subjects = {
            self.add: self.unused,
            self.add_list: self.by_list and self.unused,
            self.join: self.unused,
            self.reuse_name: self.unused and [*(names.keys() - {each.names[-1] for each in videos if each.exists})],
            self.overwrite: self.unused and [each for each in present if not each.former],
            self.trim: [each for each in present if not each.former],
            self.restore: [each for each in listed if each.former and each.restorable and not each.restored],
            self.rename: present,
            self.delete: [each for each in present if each in spare],
            self.relabel: [
                each for each in listed if each.is_present or (self.by_list and each.has_row and each in spare)
            ],
            self.toggle_row: self.by_list and [each for each in spare if each.has_row],
            self.edit_configuration: videos,
            self.drop_or_keep: listed,
            self.caption: listed,
            self.cut: listed,
            self.choose_person: listed,
            self.cut_stills: videos,
            self.add_search: videos,
            self.spot_check: samples and videos,
            self.build_anew: videos,
            self.repack: samples and videos,
            self.hold_out: len({each[0] in OF_STRANGER for each in samples}) > 1 and videos,
            self.export_elsewhere: samples and videos,
            self.cut_again: videos,
            self.copy: unique,
            self.take_down: [each for each in unique if present != [each]],
            self.take_down_person: plain
            and [each for each in listed if any(other.is_stranger != each.is_stranger for other in present)],
            self.bring_back: self.model.barred,
            self.damage: videos == listed and not any(each.restored for each in videos) and videos,
            self.damage_export: present,
            self.back_up: not self.backup and videos,
            self.restore_backup: self.backup and videos,
        }
        subjects = self.adapt_subjects(subjects)
        change, among = self.random.choice([each for each in subjects.items() if each[1]])
        if self.delete in subjects and videos == present and spare and self.random.random() < 0.3:
            change, among = self.delete, spare
        subject = self.random.choice(sorted(among, key=str))
        self.told.append(f"{change.__name__} {subject}")
        self.tally[change.__name__] += 1
        self.turns[change.__name__] += 1
        self.tally[f"{change.__name__} without footage"] += not all(each.exists for each in videos)
        self.table = getattr(subject, "table", self.table)
        change(subject)

    def adapt_subjects(self, subjects):
        return subjects | {getattr(self, name): None for name in self.left_out}

    def favour(self, subjects, favourites):
        """Return the subjects for the next step. Two in three steps take one of the ``favourites`` that have run least."""
        turns = {change: self.turns[change.__name__] for change in favourites if subjects[change]}
        if not turns or self.random.random() < 1 / 3:
            return subjects
        return {change: subjects[change] for change, turn in turns.items() if turn == min(turns.values())}

    def add(self, _=None):
        self.shoot()
        self.build()

    def add_list(self, _):
        self.table = f"list{len(self.told)}.csv"
        self.shoot()
        if self.has_names and self.removed[(video := self.model.videos[-1]).is_stranger]:
            self.studio.write_list("path,person", f"{video.names[0]}.mp4,{NAMES[video.is_stranger]}0", name=self.table)
            self.studio.build()
            assert self.studio.stored().isdisjoint(video.takes)
            self.tally["withheld name"] += 1
        self.build()

    def join(self, _):
        other = Studio(self.folder / (name := f"other{len(self.told)}"), self.base / name / "out", name)
        self.shoot()
        other.target, video = self.target, self.model.videos[-1]
        other.put(video.names[0], *video.takes)
        other.build()
        if self.random.random() < 0.3:
            assert other.run("takedown", "--source", f"{video.names[0]}.mp4")[0] == 0
            self.model.erased.update(self.model.videos.pop().takes)
        else:
            other.decide("drop", video.takes[0])
            self.model.dropped.add(video.takes[0])
        self.build_anew(None, other.out)

    def reuse_name(self, name):
        for each in self.model.videos:
            self.table = each.table if name in each.names else self.table
            each.has_row &= each.names[-1] != name
        (self.studio.footage / f"{name}.txt").unlink(missing_ok=True)
        self.shoot(name)
        self.build()

    def overwrite(self, video, takes=None):
        video.former = dict.fromkeys(video.takes, (video.text, video.licence))
        video.restorable = not takes
        self.model.cut_before -= {*(takes or ())}
        video.takes = takes or [first := self.unused.pop(0), first + 1]
        self.studio.put(video.names[-1], *video.takes)
        self.build()

    def trim(self, video):
        self.overwrite(video, video.takes[1:])

    def restore(self, video):
        video.restored = True
        self.build(restore=self.find_key(video))

    def rename(self, video):
        new = f"x{len(self.told)}"
        for path in list(self.studio.footage.glob(f"{video.names[-1]}.*")):
            path.rename(path.with_stem(new))
        video.names.append(new)
        self.build()

    def delete(self, video):
        (self.studio.footage / f"{video.names[-1]}.mp4").unlink()
        video.exists = False
        self.build()

    def relabel(self, video):
        video.text, file = self.random.choice(TEXTS), self.studio.footage / f"{video.names[-1]}.txt"
        if self.by_list:
            video.licence = self.random.choice(["unknown", "CC0", "CC BY"])
        else:
            file.write_text(video.text) if video.text else file.unlink(missing_ok=True)
        self.build()

    def toggle_row(self, video):
        video.listed = not video.listed
        self.build()

    def edit_configuration(self, _):
        self.edits, file = f"# mine {len(self.told)}\n", self.studio.export / "dataset.toml"
        file.write_text(file.read_text() + self.edits)

    def drop_or_keep(self, video):
        self.model.dropped ^= {take := self.random.choice(video.takes)}
        self.review("drop" if take in self.model.dropped else "keep", take)

    def caption(self, video):
        self.model.texts[take := self.random.choice(video.takes)] = self.random.choice(TEXTS)
        self.review("caption", take, self.model.texts[take])

    def cut(self, video):
        """This also rescues a dropped clip. Without footage, it changes nothing."""
        if (take := video.takes[0]) not in self.model.cut:
            if video.exists:
                self.model.cut.add(take)
                self.model.dropped.discard(take)
            self.review("cut", take)

    def choose_person(self, video):
        if samples := [each for each in self.studio.trained("person") if each[0] in video.takes]:
            self.model.unchosen = {*TAKES} - OF_STRANGER if video.is_stranger else OF_STRANGER
            self.build(person=[samples[0][2]])
            self.model.unchosen = set()
            self.build(person=["all"])

    def cut_stills(self, _):
        before = self.studio.stills()
        self.build(stills=0)
        assert not self.studio.stills()
        self.build(stills=1)
        assert self.studio.stills() >= before
        assert self.studio.stills() or self.model.dropped or not all(each.exists for each in self.model.videos)

    def add_search(self, video):
        self.model.sought = video.takes[0]
        self.carry_out(lambda: self.succeed("add", "search", "--phrase", f"it={self.model.sought}"))

    def spot_check(self, _):
        """It draws all that training gets, and its marks change nothing."""
        lines = sample_spot_check(SampleTable(self.studio.dataset), len(TAKES), np.random.default_rng(0))
        clips, takes = [line for line in lines if line.of == "clip"], self.studio.takes()
        assert sorted(takes[line.places[0].sample] for line in clips) == [each[0] for each in self.model.list_samples()]
        marks = (
            ReviewDecision(
                action="check", of="clip", places=line.places, check=SpotCheckAnswer(question=line.id, mark="unfit")
            )
            for line in clips
        )
        append_decisions(self.studio.dataset, [*lines, *marks])
        self.build()

    def check_samples(self, dataset=None):
        assert self.studio.trained("licence", dataset=dataset) == self.model.list_samples()
        if self.model.sought is not None:
            self.studio.check_search(self.model.sought, dataset)

    def build_anew(self, _, *others):
        """What has no footage stays behind."""
        model, origins = self.model, [self.studio.out, *others]
        self.random.shuffle(origins)
        self.studio.out = self.base / f"out{len(self.told)}"
        self.retired += [name for each in model.videos if not each.is_present for name in each.names]
        model.videos = [replace(each, restored=False) for each in model.videos if each.is_present]
        model.named += [str(each) for each in origins]
        self.edits, self.backup, self.mirrors, model.cut_before = "", None, [], set()
        self.lose_former(model.videos)
        self.stop_reading()
        self.carry_out(lambda: self.build_all(reuse=origins))

    def copy(self, video):
        """A mirror is refreshed later. The other copies rehearse a takedown."""
        copy_over(self.studio.out, out := self.base / f"copy{len(self.told)}")
        self.model.named.append(str(out))
        if self.random.random() < 0.5:
            self.mirrors.append(out)
        else:
            before = {folder: takes_below(folder) for folder in self.list_folders() if folder != out}
            self.studio.take_down("--source", self.find_key(video), dataset=out)
            assert takes_below(out).isdisjoint(video.takes)
            assert {folder: takes_below(folder) for folder in before} == before

    def repack(self, _):
        self.succeed("shards repack", "--out", out := self.make_room())
        self.check_samples(out)

    def hold_out(self, _):
        self.succeed("shards repack", "--hold-out-people", 0.5, "--out", out := self.make_room())
        sides = [takes_below(each) for each in (out, out.with_name("it-held-out"))]
        assert sorted([*sides[0], *sides[1]]) == [each[0] for each in self.model.list_samples()]
        assert {take in OF_STRANGER for take in sides[0]}.isdisjoint(take in OF_STRANGER for take in sides[1])
        if all(was & (sides[0] | sides[1]) for was in self.model.sides):
            assert not self.model.sides[0] & sides[1]
        self.model.sides = sides

    def export_elsewhere(self, _):
        self.studio.export_to(out := self.make_room())
        assert (
            takes_below(out / "videos") == {each[0] for each in self.model.list_samples()} & self.model.list_present()
        )

    def cut_again(self, _):
        self.build_all(out=(out := self.make_room()), reuse=self.studio.out)
        wanted = [each for each in self.model.list_samples() if each[0] in self.model.list_present()]
        assert self.studio.trained("licence", dataset=out / "dataset") == wanted
        if self.model.sought is not None:
            self.studio.check_search(self.model.sought, out / "dataset")

    def take_down(self, video):
        self.erase([video], "--source", self.find_key(video))

    def take_down_person(self, video):
        person = self.find_key(video, "person")
        self.erase([each for each in self.model.videos if each.is_stranger == video.is_stranger], "--person", person)
        self.removed[video.is_stranger] += 1
        assert not any(person in read_texts(folder) for folder in self.list_folders())
        assert not any(video.is_stranger in find_embedded(folder) for folder in self.list_folders())

    def erase(self, videos, *request):
        self.model.videos, self.backup = [each for each in self.model.videos if each not in videos], None
        self.model.erased |= {take for each in videos for take in (*each.takes, *each.former)}
        self.model.barred += [each.takes for each in videos]
        others = {take for each in self.model.videos for take in each.takes if take not in each.former}
        before = {
            folder: takes_below(folder, (".tar", ".mp4"), but="unknown") & others for folder in self.list_folders()
        }
        removed_ids = {folder: list_sample_ids(folder, self.model.erased) for folder in before}
        self.is_erasing = True
        if self.random.random() < 0.3 or self.mirrors:
            self.carry_out(lambda: self.studio.take_down(*request, "--no-everywhere"))
        for mirror in self.mirrors:
            copy_over(self.studio.out, mirror)
        first, *named = self.random.sample(folders := [self.studio.out, *self.model.named], len(folders))
        self.carry_out(lambda: self.finish_takedown(*named, *request, dataset=first))
        self.is_erasing = False
        if self.target != "musubi":  # clips wait for other references
            self.build()
        assert all(json.loads(each.read_bytes())["complete"] for each in self.studio.dataset.glob("takedowns/*.json"))
        names = "|".join(name for each in videos for name in each.names)
        for folder, takes in before.items():
            assert takes - self.unknown.get(folder, set()) <= takes_below(folder) <= {*TAKES} - self.model.erased
            assert self.model.sought is None or not find_vectors(folder) & self.model.erased
            assert not re.search(rf"(?<![\w~])({names})\.mp4", read_texts(folder)), folder
            assert search_shards(folder, removed_ids[folder]) == []

    def bring_back(self, takes):
        self.studio.put(f"back{len(self.told)}", *takes)
        self.build()

    def damage(self, video):
        newest = {take: key for key, take in self.studio.takes().items()}
        blocks = (tar.name[:10] for tar in self.studio.dataset.glob("shards/*.tar"))
        block = next(each for each in blocks if newest[video.takes[0]] in self.studio.takes(each))
        held = self.studio.takes(block)
        lacking = [each for each in self.model.videos if newest[each.takes[0]] in held and not each.exists]
        # A missing file is named at once, and other footage under its name only after the work.
        keys = "|".join(re.escape(self.find_key(each)) for each in lacking)
        file = self.random.choice(["shards/{}.base.tar", "ledger/{}.parquet", "shards/{}.base.parquet"]).format(block)
        data = bytearray((path := self.studio.dataset / file).read_bytes())
        data[len(data) // 2] ^= 1
        if self.reader:
            self.reader.finish_reading_ahead()
        path.unlink() if self.random.random() < 0.5 else path.write_bytes(bytes(data))
        self.told.append(file)
        assert "--repair" in self.studio.run("verify")[1]
        if lacking:
            with pytest.raises(UserError, match=rf"repaired without .*({keys}).*--forget shards"):
                self.studio.build(repair=True)
            self.succeed("verify", "--forget", "shards")
            self.stop_reading()
            self.retired += [name for each in lacking for name in each.names]
            for name in self.model.made:  # no build updates these, so they keep the clips of the forgotten block
                self.unknown.setdefault(self.base / name, set()).update(held.values())
            self.model.videos = [each for each in self.model.videos if each not in lacking]
        self.lose_former(each for each in self.model.videos if each.former.keys() & held.values())
        # A repair omits replaced samples, and the export may hold the neighbour of a cut as one.
        self.model.cut_before -= {take for key, take in held.items() if lacking or key != newest[take]}
        if "ledger" in file and self.model.cut & {*held.values()}:  # only the fragment knew which cuts were made
            self.stop_reading()
        if self.reader:
            self.reader.gaps |= {
                take for key, take in held.items() if key != newest[take] or take not in self.model.list_labels()
            }
        if self.backup:
            self.backup[0].cut_before -= {*held.values()}
        self.mirrors = []
        self.carry_out(lambda: self.build_all(repair=True))
        self.succeed("verify")

    def damage_export(self, video):
        for file in storage.files_below(self.studio.export):
            if file.suffix in (".mp4", ".tar") and {*video.takes} & (takes := takes_in(file)):
                file.unlink()
                self.model.cut_before -= takes
                if self.backup:
                    self.backup[0].cut_before -= takes
        self.build(repair=True)

    def back_up(self, _):
        files = (path for folder in (self.studio.footage, self.studio.dataset) for path in storage.files_below(folder))
        self.backup = deepcopy(self.model), {path: path.read_bytes() for path in files}

    def restore_backup(self, _):
        """The export stays as it is."""
        self.stop_reading()
        (self.model, files), self.backup, self.mirrors = self.backup, None, []
        for folder in (self.studio.footage, self.studio.dataset):
            storage.remove_folder(folder)
        for path, data in files.items():
            storage.make_folder(path.parent)
            path.write_bytes(data)
        self.build()

    def stop_reading(self):
        if self.reader:
            self.reader.loader.close()
        self.reader = None

    def read_on(self):
        if self.reader and self.reader.takes - self.model.erased - self.reader.gaps:
            self.reader.check(self.model.erased)
            self.tally["reading with gaps"] += bool(self.reader.takes & self.model.erased)
        else:
            self.stop_reading()
            cache = ShardCache(self.folder / "cache", 2**28) if self.s3 else None
            self.reader = self.model.list_samples() and Reader(self.studio.dataset, cache)

    def make_room(self):
        name = f"made{len(self.told)}"
        while name in self.model.made:
            name += "x"
        self.model.made.append(name)
        storage.make_folder(self.base / name)
        return self.base / name / "it"

    def list_folders(self):
        return [self.studio.out, *(self.base / name for name in self.model.made), *map(location, self.model.named)]

    def lose_former(self, videos):
        for each in videos:
            each.restorable = False

    def shoot(self, name=None):
        first = self.unused.pop(0)
        self.model.videos.append(Video([first, first + 1], [name or str(first)], table=self.table))
        self.studio.put(name or first, first, first + 1)

    def find_key(self, video, column="source_key"):
        takes = self.studio.takes()
        rows = faceloom.open(self.studio.dataset).samples(["clip_id", column], scope="stored").to_pylist()
        return next(row[column] for row in rows if takes[row["clip_id"]] == video.takes[0])

    def review(self, *decision):
        self.studio.decide(*decision)
        self.told.append(str(decision))
        if self.s3 or self.random.random() < 0.5:
            self.build()
        else:
            self.carry_out(lambda: self.succeed("review", "--update-export"))

    def build(self, **options):
        self.write_list(self.table if self.table in self.list_tables() else self.list_tables()[0])
        self.carry_out(lambda: self.studio.build(**options))

    def build_all(self, **options):
        for table in self.list_tables():
            self.write_list(table)
            self.studio.build(**options)

    def list_tables(self):
        return sorted({each.table for each in self.model.videos if each.is_present})

    def write_list(self, table):
        def name(video):
            return f"{NAMES[video.is_stranger]}{self.removed[video.is_stranger]}" if self.has_names else ""

        if self.by_list:
            rows = (each for each in self.model.videos if each.listed and each.has_row and each.table == table)
            self.studio.write_list(
                "path,caption,licence,person",
                *(f"{file.name},,," for file in self.studio.footage.glob("back*")),
                *(f"{row.names[-1]}.mp4,{row.text or ''},{row.licence},{name(row)}" for row in rows),
                name=table,
            )

    def succeed(self, *command, **options):
        code, told = self.studio.run(*command, **options)
        assert code == 0, told

    def finish_takedown(self, *arguments, dataset):
        """A build that is reached after the others have lost the fingerprints must be checked by hand."""
        code, told = self.studio.run("takedown", *arguments, dataset=dataset)
        if code:
            text = " ".join(told.split())
            assert any(f"duplicates of {what} that was taken down" in text for what in ("the footage", "a video")), told
            self.succeed("takedown", *arguments, "--checked", dataset=dataset)

    def carry_out(self, command):
        """Some commands are stopped after one of their writes, and run again."""
        writes, stop = count(1), self.random.randint(1, self.random.choice([10, 60, 1000]))
        module, name, at = (storage, "_write_remote", 0) if self.s3 else (os, "replace", 1)
        write, before = getattr(module, name), takes_below(self.studio.export, (".mp4", ".tar"))

        def stopping(*given):
            write(*given)
            if not any(lease in str(given[at]) for lease in ("driver", ".unfinished")) and next(writes) == stop:
                self.told.append(f"stopped after {given[at]}")
                self.tally["stop"] += 1
                raise Stopped

        try:
            with patch.object(module, name, stopping):
                command()
        except Stopped:
            command()
        self.check_samples()
        self.check_export()
        assert self.is_erasing or before <= takes_below(self.studio.export, (".mp4", ".tar"))
        assert self.studio.stills() <= self.model.list_labels().keys()
        assert not (self.model.erased and self.model.erased & self.studio.stored())
        self.read_on()

    def check_export(self):
        found, wanted = self.studio.exported(), [each[:2] for each in self.model.list_samples()]
        self.model.cut_before.update(takes := {take for take, _ in found})
        may_wait = self.is_erasing and self.target != "musubi"
        assert found == [
            each
            for each in wanted
            if each[0] in (takes if may_wait else self.model.cut_before | self.model.list_present())
        ]
        stored = self.studio.takes()
        for _, details, shown in self.studio.read_clips():
            if shown is not None:  # the first frames of a sample may be from the other take of its video
                assert (lender := stored[details["reference_sample"]]) in dict(wanted)
                assert shown // 2 == lender // 2
        assert not self.edits or any(
            self.edits in path.read_text() for path in self.studio.export.glob("dataset.toml*")
        )


def run_histories(history, monkeypatch, s3=None):
    work_here(monkeypatch)
    tally = Counter()
    chosen = settings(
        max_examples=int(os.environ.get("FACELOOM_HISTORIES", history.examples)),
        stateful_step_count=STEPS + 1,
        phases=[Phase.generate],  # shrinking would take an hour
        suppress_health_check=list(HealthCheck),
    )
    run_state_machine_as_test(seed(os.environ.get("FACELOOM_SEED", "0"))(lambda: history(tally, s3)), settings=chosen)
    print(dict(tally))  # noqa: T201 - shown with -s
    if not os.environ.keys() & {"FACELOOM_HISTORIES", "FACELOOM_SEED"}:
        assert [name for name in history.must_reach if not tally[name]] == []
