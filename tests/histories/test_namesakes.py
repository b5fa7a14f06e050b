"""Random histories of two corpora whose videos have the same names, with different or with equal content.

The footage is built in two ways. The *joint* build has both corpora, as the datasets ``jan`` and ``feb``. Each corpus
also has a build of its own, in which it is called ``videos``, so that namesakes have the same clip id there.
"""

import shutil
import tempfile
from collections import Counter
from contextlib import contextmanager
from dataclasses import dataclass
from itertools import product
from pathlib import Path

from hypothesis import note
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, rule

import faceloom
from faceloom.curation.manifest.clips import Clip, write_manifest
from faceloom.errors import UserError
from tests.histories.history import run_histories
from tests.histories.studio import TAKES, Studio, list_sample_ids, recognise, search_shards

CORPORA = "jan", "feb"
WHERE = "NOT with_copies(exam)"


@dataclass(frozen=True, order=True)
class Source:
    corpus: str
    key: str

    @property
    def namesake(self):
        return Source(CORPORA[self.corpus == CORPORA[0]], self.key)

    def __str__(self):
        return f"{self.corpus}/{self.key}"


SOURCES = [Source(corpus, f"{number}.mp4") for corpus, number in product(CORPORA, range(1, 5))]


class NamesakeHistory(RuleBasedStateMachine):
    """The model is the take in each source, its caption, and the sources in the list of test videos."""

    examples = 1
    must_reach = (
        "add_stranger",
        "add_copy",
        "caption_ahead",
        "refused filter",
        "listed namesake",
        "take_down_stranger",
        "take_down_copies",
    )

    def __init__(self, tally, _s3):
        super().__init__()
        self.folder = Path(tempfile.mkdtemp())
        self.tally = tally
        self.told = []
        self.turns = Counter()
        self.joint = Studio(self.folder / "joint")
        self.apart = {corpus: Studio(self.folder / corpus, name="videos") for corpus in CORPORA}
        self.unused = [*TAKES]
        self.takes = {}
        self.captions = {}
        self.exam = set()
        self.removed = set()

    def teardown(self):
        note("\n".join(self.told))
        shutil.rmtree(self.folder)

    @initialize(random=st.randoms(use_true_random=True))
    def begin(self, random):
        """Each corpus gets a video that no rule touches, because a build refuses a folder without any."""
        self.random = random
        self.tally["histories"] += 1
        for corpus in CORPORA:
            self.put(Source(corpus, "0.mp4"), self.unused.pop())

    @rule()
    def step(self):
        present = [source for source in SOURCES if source in self.takes]
        absent = [source for source in SOURCES if source not in {*self.takes, *self.removed}]
        namesakes = [source for source in absent if source.namesake in self.takes]
        paired = [source for source in present if source.namesake in self.takes]
        copies = [source for source in paired if self.takes[source] == self.takes[source.namesake]]
        subjects = {
            self.add: self.unused and not namesakes and [source for source in absent if source.namesake in absent],
            self.add_stranger: self.unused and namesakes,
            self.add_copy: namesakes,
            self.caption: paired,
            self.caption_ahead: namesakes,
            self.join_table: namesakes,
            self.take_down_stranger: len(paired) > 2 and [source for source in paired if source not in copies],
            self.take_down_copies: len(paired) > 2 and copies,
        }
        # A history is short, so the rarest steps come first.
        turns = {change: self.turns[change] for change, among in subjects.items() if among} or {self.check: 0}
        change = self.random.choice([change for change, turn in turns.items() if turn == min(turns.values())])
        subject = self.random.choice(subjects.get(change) or [None])
        self.told.append(f"{change.__name__} {subject}")
        self.tally[change.__name__] += 1
        self.turns[change] += 1
        change(subject)
        self.check()

    def add(self, source):
        self.put(source, self.unused.pop())

    def add_stranger(self, source):
        self.add(source)

    def add_copy(self, source):
        self.put(source, self.takes[source.namesake])

    def caption(self, source):
        """A video and its namesake get different captions."""
        texts = {target: f"Take {len(self.told)} in {target.corpus}." for target in (source, source.namesake)}
        self.import_captions(texts)

    def caption_ahead(self, source):
        """The row for a video that has not arrived must not reach its namesake, which has no row."""
        self.import_captions({source: "Not here yet.", Source(source.corpus, "0.mp4"): "The first one."})

    def import_captions(self, texts):
        self.succeed(self.joint, "captions", "--table", self.write_table("captions.csv", "caption", texts))
        self.captions |= {target: text for target, text in texts.items() if target in self.takes}

    def join_table(self, source):
        """List a video that has not arrived, but whose namesake has."""
        self.exam = {source, Source(self.random.choice(CORPORA), "0.mp4")}
        self.join_again()

    def take_down_stranger(self, source):
        """The name alone is ambiguous, in one build as in two. The namesake stays."""
        with self.check_takedown(source):
            assert self.joint.run("takedown", "--source", source.key)[0] == 2
            assert self.apart["jan"].run("takedown", self.apart["feb"].out, "--source", source.key)[0] == 2
            self.succeed(self.joint, "takedown", "--source", source)
            self.succeed(self.apart[source.corpus], "takedown", "--source", source.key)

            # The mix of the two builds is refused until both have had the takedown.
            self.succeed(self.apart["jan"], "takedown", self.apart["feb"].out, "--checked")

    def take_down_copies(self, source):
        """A namesake with the same bytes goes too."""
        with self.check_takedown(source):
            self.succeed(self.joint, "takedown", "--source", self.random.choice([source, source.key]))
            self.succeed(self.apart["jan"], "takedown", self.apart["feb"].out, "--source", source.key)

    @contextmanager
    def check_takedown(self, source):
        """Check that the commands in the ``with`` block remove the take of ``source`` from all builds, for good."""
        take = self.takes[source]
        ids_by_build = {
            studio.out: list_sample_ids(studio.out, {take}) for studio in (self.joint, *self.apart.values())
        }
        yield
        self.removed |= {other for other, other_take in self.takes.items() if other_take == take}
        self.takes = {other: other_take for other, other_take in self.takes.items() if other not in self.removed}
        assert not any(search_shards(out, ids) for out, ids in ids_by_build.items())
        self.build(*CORPORA)  # The files are still there, and must stay out.

    def check(self, _=None):
        takes = sorted({*self.takes.values()})
        rows = self.joint.trained("dataset", "source_key")
        sources = [Source(corpus, key) for _, _, corpus, key in rows]
        assert [take for take, *_ in rows] == takes
        assert [row[:2] for row in rows] == [
            (self.takes[source], self.captions.get(source, "plain")) for source in sources
        ]
        assert self.joint.stored() == {*takes}
        if self.exam:
            self.check_filter()

    def check_filter(self):
        try:
            rows = faceloom.open(self.joint.dataset).samples(["clip_id"], where=WHERE)
        except UserError:
            self.tally["refused filter"] += 1
            self.join_again()
            rows = faceloom.open(self.joint.dataset).samples(["clip_id"], where=WHERE)
        listed = {self.takes[source] for source in self.exam & self.takes.keys()}
        assert sorted(map(self.joint.takes().get, rows["clip_id"].to_pylist())) == sorted(
            {*self.takes.values()} - listed
        )
        self.tally["listed namesake"] += len(listed) > 1

    def check_mix(self):
        """Once the copies are known, a mix of the two builds has each take once, under a key of its own."""
        for corpus, studio in self.apart.items():
            own_takes = sorted(take for source, take in self.takes.items() if source.corpus == corpus)
            assert [take for take, _ in studio.trained()] == own_takes
        builds = [studio.out for studio in self.apart.values()]
        self.succeed(self.apart["jan"], "copies", builds[1])
        samples = list(faceloom.open(builds).torch(["video.mp4"]))
        assert sorted(recognise(bytes(sample["video.mp4"])) for sample in samples) == sorted({*self.takes.values()})
        assert len({sample["__key__"] for sample in samples}) == len(samples)

    def put(self, source, take):
        self.takes[source] = take
        self.apart[source.corpus].put(Path(source.key).stem, take)
        if len(self.takes) > 1:
            self.build(*(CORPORA if len(self.takes) == 2 else [source.corpus]))

    def build(self, *corpora):
        """Update the joint build, and the own builds of ``corpora``."""
        self.joint.given = [self.folder / f"{corpus}.parquet" for corpus in CORPORA]
        for corpus, manifest in zip(CORPORA, self.joint.given, strict=True):
            files = sorted(self.apart[corpus].footage.glob("*.mp4"))
            write_manifest([Clip(corpus, file.name, str(file)) for file in files], manifest)
        for studio in (self.joint, *map(self.apart.get, corpora)):
            studio.build(target=None, frames=None, size=None)
        self.check_mix()

    def join_again(self):
        table = self.write_table("exam.csv", "exam", dict.fromkeys(self.exam, "true"))
        self.succeed(self.joint, "measure", "--table", table, "--skip-unknown", "--replace")

    def write_table(self, name, column, values):
        """Write a table that names each source in one of three ways, and return its path."""
        heading, spell = self.random.choice(
            [("video", str), ("video", self.locate), ("dataset,video", lambda source: f"{source.corpus},{source.key}")]
        )
        lines = [f"{heading},{column}", *(f"{spell(source)},{values[source]}" for source in sorted(values))]
        self.told += lines
        (path := self.folder / name).write_text("\n".join(lines))
        return path

    def locate(self, source):
        return self.apart[source.corpus].footage / source.key

    def succeed(self, studio, *command):
        code, told = studio.run(*command)
        assert code == 0, told


def test_a_row_a_takedown_and_a_mix_reach_only_the_video_that_they_mean(monkeypatch, task_file):
    run_histories(NamesakeHistory, monkeypatch)
