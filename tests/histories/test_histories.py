"""Random histories of a build. A plain model says what training and the export should hold after each command.

``FACELOOM_HISTORIES=100`` runs so many.
"""

import os
import shutil
import tarfile
import tempfile
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from unittest.mock import patch

import pytest
from hypothesis import HealthCheck, Phase, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, precondition, rule, run_state_machine_as_test

from faceloom.errors import UserError
from tests.histories.studio import TAKES, Studio, recognise, work_here

PICKS, TEXTS = st.integers(0, 5), st.sampled_from(["He smiles.", "He frowns."])
STOPS = st.sampled_from([None, *range(1, 12), *range(1, 60)])
"""The write after which a command is stopped, before it is run again."""


class Stopped(BaseException):
    pass


@dataclass
class Video:
    """``name`` is None once its file is deleted. ``key`` is its first name."""

    take: int
    key: str
    name: str | None
    text: str | None = None
    reviewed_text: str | None = None
    dropped: bool | None = None


class History(RuleBasedStateMachine):
    def __init__(self):
        super().__init__()
        self.folder = Path(tempfile.mkdtemp())
        self.studio, self.unused, self.videos, self.erased, self.edits = Studio(self.folder), [*TAKES], [], set(), ""

    def teardown(self):
        shutil.rmtree(self.folder)

    @property
    def present(self):
        return [video for video in self.videos if video.name]

    @property
    def unreviewed(self):
        return [video for video in self.present if video.dropped is video.reviewed_text is None]

    @initialize(stop=STOPS)
    def begin(self, stop):
        self.shoot()
        self.add(stop)

    @precondition(lambda self: self.unused)
    @rule(stop=STOPS)
    def add(self, stop):
        self.shoot()
        self.carry_out(self.studio.build, stop)

    # Decisions go by the name of a source, so they would pass to the other take.
    @precondition(lambda self: self.unused and self.unreviewed)
    @rule(at=PICKS, stop=STOPS)
    def overwrite(self, at, stop):
        video = pick(self.unreviewed, at)
        video.take = self.unused.pop(0)
        self.studio.put(video.name, video.take)
        self.carry_out(self.studio.build, stop)

    @rule(at=PICKS, stop=STOPS)
    def rename(self, at, stop):
        video = pick(self.present, at)
        for path in list(self.studio.footage.glob(f"{video.name}.*")):
            path.rename(path.with_name(f"x{path.name}"))
        video.name = f"x{video.name}"
        self.carry_out(self.studio.build, stop)

    @precondition(lambda self: self.present[1:])
    @rule(at=PICKS, stop=STOPS)
    def delete(self, at, stop):
        video = pick(self.present, at)
        (self.studio.footage / f"{video.name}.mp4").unlink()
        video.name = None
        self.carry_out(self.studio.build, stop)

    @rule(at=PICKS, text=TEXTS | st.none(), stop=STOPS)
    def edit_caption_file(self, at, text, stop):
        video = pick(self.present, at)
        video.text, file = text, self.studio.footage / f"{video.name}.txt"
        file.write_text(text) if text else file.unlink(missing_ok=True)
        self.carry_out(self.studio.build, stop)

    @rule()
    def edit_configuration(self):
        self.edits = f"# mine {len(self.edits) * '!'}\n"
        with (self.studio.export / "dataset.toml").open("a") as file:
            file.write(self.edits)

    @rule(at=PICKS, text=st.none() | TEXTS, by_build=st.booleans(), stop=STOPS)
    def review(self, at, text, by_build, stop):
        """Caption a clip, or else drop or restore it."""
        video = pick(self.videos, at)
        self.studio.decide("caption" if text else "keep" if video.dropped else "drop", video.take, text)
        video.reviewed_text, video.dropped = text or video.reviewed_text, video.dropped if text else not video.dropped
        self.carry_out(self.studio.build if by_build else lambda: self.succeed("review", "--update-export"), stop)

    @precondition(lambda self: self.present[1:])
    @rule(at=PICKS, stop=STOPS)
    def take_down(self, at, stop):
        self.videos.remove(video := pick(self.videos, at))
        self.erased |= {video.take, int(video.key)}
        self.carry_out(
            lambda: self.succeed("takedown", "--source", f"{video.name or video.key}.mp4", "--reason", "asked"), stop
        )

    @rule(
        at=PICKS,
        file=st.sampled_from(["shards/{}.base.tar", "ledger/{}.parquet", "shards/{}.base.parquet"]),
        lost=st.booleans(),
        stop=STOPS,
    )
    def damage(self, at, file, lost, stop):
        tar = pick(sorted(self.studio.dataset.glob("shards/*.tar")), at)
        with tarfile.open(tar) as members:
            takes = {recognise(members.extractfile(each).read()) for each in members if each.name.endswith(".mp4")}
        data = bytearray((path := self.studio.dataset / file.format(tar.name[:10])).read_bytes())
        data[len(data) // 2] ^= 1
        path.unlink() if lost else path.write_bytes(data)
        assert "--repair" in self.studio.run("verify")[1]
        if lacking := [video for video in self.videos if video.take in takes and not video.name]:
            with pytest.raises(UserError, match=rf"lacks .*{lacking[0].key}\.mp4.*--forget shards"):
                self.studio.build(repair=True)
            self.succeed("verify", "--forget", "shards")
            self.videos = [video for video in self.videos if video not in lacking]
        self.carry_out(lambda: self.studio.build(repair=True), stop)
        self.succeed("verify")

    def shoot(self):
        take = self.unused.pop(0)
        self.videos.append(Video(take, str(take), str(take)))
        self.studio.put(take, take)

    def succeed(self, *command):
        code, told = self.studio.run(*command)
        assert code == 0, told

    def carry_out(self, command, stop):
        writes, rename = count(1), os.replace

        def stopping(source, place):
            rename(source, place)
            if not Path(place).name.startswith("driver") and next(writes) == stop:
                raise Stopped

        try:
            with patch("os.replace", stopping):
                command()
        except Stopped:
            command()
        wanted = sorted(
            (each.take, each.reviewed_text or each.text or "plain") for each in self.videos if not each.dropped
        )
        assert (self.studio.trained(), self.studio.exported()) == (wanted, wanted)
        assert not (self.erased and self.erased & self.studio.stored())
        assert any(self.edits in path.read_text() for path in self.studio.export.glob("dataset.toml*"))


def pick(items, at):
    return items[at % len(items)]


def test_training_and_the_export_hold_what_the_model_says(monkeypatch, task_file):
    work_here(monkeypatch)
    histories = int(os.environ.get("FACELOOM_HISTORIES", "3"))
    # Shrinking would take an hour.
    chosen = settings(
        max_examples=histories, stateful_step_count=15, phases=[Phase.generate], suppress_health_check=list(HealthCheck)
    )
    run_state_machine_as_test(History, settings=chosen)
