"""Random histories with a list of test videos, which is joined as the column ``exam`` before all of them have arrived.

After every step, the guide's filter must either be refused, or give training exactly the videos that are not listed.
"""

import shlex
from dataclasses import dataclass, field

import pytest

import faceloom
from faceloom.errors import UserError
from faceloom.storage.whole_files import remove_folder
from tests.histories.history import History, Model, run_histories
from tests.histories.studio import EXPORT_OPTIONS, takes_below

WHERE = "NOT with_copies(exam)"


@dataclass
class TableModel(Model):
    exam: set[str] = field(default_factory=set)
    """The names in the list that was last joined. They are empty if this build has no such column."""
    awaited: set[str] = field(default_factory=set)
    """Those of them whose videos had not arrived by then."""

    def list_exam_takes(self):
        """Return the takes of all files that have ever had a name in the list, including their overwritten takes."""
        return {take for video in self.videos if self.exam & {*video.names} for take in (*video.takes, *video.former)}


class TableHistory(History):
    examples = 1
    must_reach = (
        "join_table",
        "refusal after a listed video arrived",
        "filter after a listed video arrived",
        "filter_copy",
    )

    def __init__(self, tally, s3):
        super().__init__(tally, s3)
        self.model = TableModel()
        self.exam_file = self.folder / "exam.txt"

    def adapt_subjects(self, subjects):
        videos = self.model.videos
        subjects = subjects | {self.join_table: videos, self.filter_copy: self.model.exam and videos}
        if not self.model.exam:
            return {self.join_table: videos}
        # A name that has stood for two videos says nothing certain about either.
        subjects[self.reuse_name] = [name for name in subjects[self.reuse_name] or () if name not in self.model.exam]
        return self.favour(
            subjects, [self.add, self.filter_copy, self.cut, self.overwrite, self.restore, self.toggle_row, self.damage]
        )

    def join_table(self, _):
        """List the video that will arrive next, and some that are there or will arrive later."""
        names = [name for other in self.model.videos for name in other.names] + self.retired
        present = [other.names[0] for other in self.model.videos if all(names.count(name) == 1 for name in other.names)]
        future = [str(take) for take in self.unused]
        self.model.awaited = {*future[:1], *(name for name in future if self.random.random() < 0.3)}
        self.model.exam = {*self.random.sample(present, min(1, len(present))), *self.model.awaited}
        self.told.append(f"exam: {sorted(self.model.exam)}")
        self.join_again("--table", self.exam_file, "--skip-unknown", "--replace")

    def join_again(self, *options):
        self.exam_file.write_text("".join(f"{name}.mp4\n" for name in sorted(self.model.exam)))
        self.succeed("measure", *options)
        self.check_filter(may_refuse=False)

    def filter_copy(self, _):
        """Make a repack and an export with the filter. Like any reader, they are refused or lack the listed videos."""
        for command, *options in (("shards repack",), ("export-clips", *EXPORT_OPTIONS)):
            code, told = self.studio.run(command, *options, "--where", WHERE, "--out", out := self.folder / "filtered")
            if code and "was joined before" in told:
                self.follow_advice(told)
                code, told = self.studio.run(command, *options, "--where", WHERE, "--out", out)
            expected = set(self.list_unlisted_takes())
            assert code == 0 or not expected, told
            assert takes_below(out) == (expected & self.model.list_present() if command == "export-clips" else expected)
            remove_folder(out)
        self.succeed("verify", "--forget", "derivatives")

    def build_anew(self, *arguments):
        self.model.exam = set()
        super().build_anew(*arguments)
        with pytest.raises(UserError, match="exam"):
            self.read_filtered()

    def check_samples(self, dataset=None):
        super().check_samples(dataset)
        if self.model.exam and dataset is None:
            self.check_filter(may_refuse=True)

    def check_filter(self, *, may_refuse):
        """Check what training gets with the filter. After a refusal, the table is sometimes joined again."""
        has_arrived = any(video.names[0] in self.model.awaited for video in self.model.videos)
        try:
            takes = self.read_filtered()
        except UserError as refusal:
            assert (may_refuse, "was joined before" in str(refusal)) == (True, True), refusal  # noqa: PT017
            self.tally["refusal after a listed video arrived"] += has_arrived
            if self.random.random() < 0.5:
                self.follow_advice(str(refusal))
        else:
            assert takes == self.list_unlisted_takes()
            self.tally["filter after a listed video arrived"] += has_arrived

    def follow_advice(self, refusal):
        """Run the command with which the message of a refusal ends."""
        _, _, *options = shlex.split(refusal.rpartition("run: faceloom ")[2])
        self.join_again(*options)

    def read_filtered(self):
        rows = faceloom.open(self.studio.dataset).samples(["clip_id"], where=WHERE)
        return sorted(map(self.studio.takes().get, rows["clip_id"].to_pylist()))

    def list_unlisted_takes(self):
        return [take for take, *_ in self.model.list_samples() if take not in self.model.list_exam_takes()]


def test_a_listed_video_never_reaches_training_without_a_refusal(monkeypatch, task_file):
    run_histories(TableHistory, monkeypatch)
