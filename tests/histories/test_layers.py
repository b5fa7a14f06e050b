"""Random histories in which users' layers are added, damaged and forgotten, while the dataset grows and loses people.

A reader of a layer must get the right array for every sample, or be refused. After each takedown, the histories search
the bytes of all shards and layer files for the removed ids. Here, they also read every array that is left in any tar.
"""

import gzip
import io
import tarfile
from dataclasses import dataclass, field
from pathlib import Path

import numpy as np

import faceloom
from faceloom.errors import UserError
from faceloom.shards.index import DamageError
from faceloom.storage.whole_files import files_below
from tests.histories.history import History, Model, run_histories

CODE = Path(__file__).with_name("take_layers.py")
NAMES = "take", "even"


@dataclass
class LayerModel(Model):
    layers: set[str] = field(default_factory=set)
    """The layers of which this build has any files."""
    orphans: set[str] = field(default_factory=set)
    """Those of them whose record is gone."""

    def list_takes_in_layer(self, name):
        return [take for take, *_ in self.list_samples() if name == "take" or not take % 2]


def read_stored_takes(folder):
    """Return the takes in the arrays of all layers' tars below ``folder``, whether or not a record lists these."""
    takes = set()
    for tar in (file for file in files_below(folder) if ".own-" in file.name and file.suffix == ".tar"):
        with tarfile.open(fileobj=io.BytesIO(tar.read_bytes())) as members:
            contents = (gzip.decompress(members.extractfile(member).read()) for member in members)
            takes.update(np.load(io.BytesIO(content)).item() for content in contents)
    return takes


class LayerHistory(History):
    examples = 1
    must_reach = (
        "add_layer",
        "forget_layer",
        "damage_layer",
        "refused layer",
        "takedown from a layer with a record",
        "takedown from a layer without a record",
        "take_down_person",
    )

    def __init__(self, tally, s3):
        super().__init__(tally, s3)
        self.model = LayerModel()

    def adapt_subjects(self, subjects):
        recorded = sorted(self.model.layers - self.model.orphans)
        subjects = subjects | {
            self.add_layer: NAMES,
            self.forget_layer: len(self.model.layers) > 1 and sorted(self.model.layers),
            self.lose_record: recorded,
            self.damage_layer: recorded,
        }
        if not self.model.layers:
            return {self.add_layer: NAMES}
        favourites = (
            self.add,
            self.add_layer,
            self.forget_layer,
            self.lose_record,
            self.damage_layer,
            self.take_down,
            self.take_down_person,
        )
        return self.favour(subjects, favourites)

    def add_layer(self, name):
        """This also completes a layer that lags, and gives an orphan its record again."""
        self.model.layers.add(name)
        self.model.orphans.discard(name)
        self.carry_out(lambda: self.complete_layer(name))
        assert self.check_layer(name)

    def forget_layer(self, name):
        self.succeed("verify", "--forget", f"layers/own-{name}")
        self.model.layers.remove(name)
        self.model.orphans.discard(name)
        assert not [
            path for folder in ("shards", "layers") for path in self.studio.dataset.glob(f"{folder}/*own-{name}*")
        ]

    def lose_record(self, name):
        (self.studio.dataset / f"layers/own-{name}.json").write_text("{")
        self.forget_damage(name)

    def forget_damage(self, name):
        self.succeed("verify", "--forget", "layers")
        self.model.orphans.add(name)
        has_files = any(self.studio.dataset.glob(f"shards/*.own-{name}.*"))
        assert (f"belongs to the layer own-{name}" in self.studio.run("verify")[1]) >= has_files

    def damage_layer(self, name):
        self.complete_layer(name)
        self.random.choice(sorted(self.studio.dataset.glob(f"shards/*.own-{name}.*"))).write_text("damaged")
        self.succeed("verify", "--forget", "layers")
        self.add_layer(name)

    def erase(self, videos, *request):
        """During every second takedown, the record of a layer cannot be read."""
        takes = {take for video in videos for take in video.takes}
        recorded = sorted(self.model.layers - self.model.orphans)
        is_second = (self.turns["take_down"] + self.turns["take_down_person"]) % 2 == 0
        unreadable = recorded[:1] if is_second else []
        whole_layers = [name for name in recorded if name not in unreadable and self.check_layer(name)]
        for name in unreadable:
            (self.studio.dataset / f"layers/own-{name}.json").write_text("{")
        if read_stored_takes(self.studio.dataset) & takes:
            self.tally["takedown from a layer with a record"] += len(recorded) > len(unreadable)
            self.tally["takedown from a layer without a record"] += bool(unreadable or self.model.orphans)

        super().erase(videos, *request)

        assert not any(read_stored_takes(folder) & self.model.erased for folder in self.list_folders())
        assert all(map(self.check_layer, whole_layers))
        for name in unreadable:
            self.forget_damage(name)

    def build_anew(self, *arguments):
        self.model.layers, self.model.orphans = set(), set()
        super().build_anew(*arguments)

    def succeed(self, *command, **options):
        """A repack and a clean verification need whole layers. A repack must then have their arrays too."""
        needs_layers = command[0] == "shards repack" or command == ("verify",)
        for name in sorted(self.model.layers) if needs_layers else ():
            self.complete_layer(name)
            self.model.orphans.discard(name)
        super().succeed(*command, **options)
        if command[0] == "shards repack" and "--hold-out-people" not in command:
            assert all(self.check_layer(name, command[-1]) for name in self.model.layers)

    def complete_layer(self, name):
        self.succeed("add", f"{CODE}:{name.title()}")

    def check_samples(self, dataset=None):
        super().check_samples(dataset)
        for name in sorted(self.model.layers) if dataset is None else ():
            self.tally["read layer" if self.check_layer(name) else "refused layer"] += 1

    def check_layer(self, name, dataset=None):
        """Check the arrays that training gets, and return False if the reader refuses the layer."""
        expected = self.model.list_takes_in_layer(name)
        if not expected:
            return True
        try:
            samples = list(faceloom.open(dataset or self.studio.dataset).torch([f"{name}.number"]))
        except UserError, DamageError:
            return False
        takes = self.studio.takes(dataset=dataset)
        found = sorted((takes[sample["__key__"]], sample[f"{name}.number"].item()) for sample in samples)
        assert found == [(take, take) for take in expected]
        return True


def test_layers_are_right_or_refused_and_keep_nobody_who_was_taken_down(monkeypatch, task_file):
    run_histories(LayerHistory, monkeypatch)
