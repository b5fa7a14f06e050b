"""Random histories of a build. A plain model says what training and the export should hold after each command.

``test_layers.py``, ``test_tables.py`` and ``test_runs.py`` mix further rules with these. ``test_namesakes.py`` and
``test_removals.py`` have models of their own.

``FACELOOM_HISTORIES=100`` runs so many, and ``FACELOOM_SEED`` chooses others.
Add ``--timeout 0``, and ``-m slow`` for S3.
"""

from unittest.mock import patch

import pytest

from faceloom.exports.tars import contents, tars, volumes
from faceloom.shards.format.clip_shards import find_clip_shards
from faceloom.storage import whole_files as storage
from tests.histories.history import History, run_histories
from tests.histories.studio import (
    unpack,
)


class FolderHistory(History):
    """Each clip has a reference image, which is often from another."""

    target, left_out, examples = "folder", ("edit_configuration",), 1


class PackedHistory(History):
    """The same in tars, which take no stills."""

    target, left_out, examples = "webdataset", ("edit_configuration", "cut_stills"), 1

    def carry_out(self, command):
        before, stops = unpack(self.studio.export), self.tally["stop"]
        with patch.object(tars, "write_tar", wraps=tars.write_tar) as writer:
            super().carry_out(command)
        after, paths = unpack(self.studio.export), (call.args[0] for call in writer.mock_calls)
        written = {each.name for each in paths if each.is_relative_to(self.studio.export)}
        changed = {own[key]["tar"] for own in (before, after) for key in own if before.get(key) != after.get(key)}
        if stops == self.tally["stop"] and "restore_backup" not in "".join(self.told[-1:]):
            assert written <= changed
            for old, new in ((before[key]["tar"], after[key]["tar"]) for key in before.keys() & after.keys()):
                # The footage that is left of a forgotten block joins a new block, which may be in a later volume.
                assert old == new or (self.retired and old.split("-")[1] < new.split("-")[1])
        self.tally["untouched shards"] += len({each["tar"] for each in after.values()} - written) * bool(written)

    def check_export(self):
        super().check_export()
        found = [(take, each["caption"], each["person"] or None) for take, each, _ in self.studio.read_clips()]
        assert {*found} <= {*self.studio.trained("person")}
        assert sum(each.samples for each in find_clip_shards(self.studio.export).shards) == len(found)
        assert not storage.files_below(self.studio.export / "unpacked")


@pytest.mark.parametrize("place", ["disk", pytest.param("s3", marks=[pytest.mark.slow, pytest.mark.timeout(3600)])])
@pytest.mark.parametrize("history", [History, FolderHistory, PackedHistory])
def test_training_and_the_export_hold_what_the_model_says(monkeypatch, request, task_file, place, history):
    monkeypatch.setattr(contents, "BLOCKS_PER_VOLUME", 2)
    monkeypatch.setattr(volumes, "SHARD_BYTES", 1_200_000)  # two or three clips
    run_histories(history, monkeypatch, request.getfixturevalue("s3") if place == "s3" else None)
