"""A measure or layer that is defined in a script or notebook is recognised as unchanged, and reaches the workers."""

import subprocess
import sys

from tests.e2e.command import environment_with

IMPORTS = """
import dataclasses, pickle, types, typing
import pydantic
from faceloom import Layer, Measure
from faceloom.curation.measure.loading.code import SerialisedMeasure, hash_script_measure
from faceloom.curation.measure.loading.own import DeclaredMeasure
"""
WITH_SETTINGS = """
class Options(pydantic.BaseModel):
    power: int = 2
    def apply(self, x): return x ** self.power + 7

class Mine(Measure):
    gain: float = 1.0
    options: Options | None = None
    def __call__(self, window): return {"level": self.gain * 3}

class Arrays(Layer):
    gain: float = 1.0
    def __call__(self, window): return {"level": self.gain}

print(hash_script_measure(Mine()), hash_script_measure(Arrays()))
"""


def run_script(*cells, seed=0):
    """Return the lines that the cells print as the script of a new process."""
    command = [sys.executable, "-c", IMPORTS + "".join(cells)]
    environment = environment_with({"PYTHONHASHSEED": str(seed)})
    return subprocess.run(command, env=environment, stdout=subprocess.PIPE, text=True, check=True).stdout.splitlines()


def test_a_class_with_settings_changes_only_with_its_code():
    changes = [("* 3", "* 4"), ("+ 7", "+ 8"), ("int = 2", "int = 3")]
    first, on_other_lines, *changed = run_script(
        WITH_SETTINGS, WITH_SETTINGS, *(WITH_SETTINGS.replace(*change) for change in changes)
    )
    assert [first] == [on_other_lines] == run_script(WITH_SETTINGS, seed=1)
    assert len({first, *changed}) == 1 + len(changes)


def test_the_order_of_a_set_and_the_address_of_a_tensor_do_not_count():
    script = """
import torch
class Mine(Measure):
    def __call__(self, window): return USED

for USED in (
    types.SimpleNamespace(names={"a", "b", "c", "d", "e"}),
    types.SimpleNamespace(names={"a", "b", "c", "d", "f"}),
    torch.tensor([1.0, 2.0], dtype=torch.bfloat16),
    torch.tensor([1.0, 3.0], dtype=torch.bfloat16),
    (torch.manual_seed(0), torch.nn.Linear(2, 2))[1],
    (torch.manual_seed(1), torch.nn.Linear(2, 2))[1],
):
    print(hash_script_measure(Mine()))
"""
    hashes = run_script(script)
    assert len(set(hashes)) == 6
    assert run_script(script, seed=1) == hashes


def test_a_run_leaves_the_classes_of_a_notebook_as_they_are():
    first, again, changed, *results = run_script("""
@dataclasses.dataclass
class Range:
    low: int = 1

RANGE, SCALE = Range(), 2

class Mine(Measure):
    statistics = {"level": ("levels", "a number")}
    def __call__(self, window): return {"level": SCALE * RANGE.low}

results = []
for SCALE in (2, 2, 3):
    declared = DeclaredMeasure.from_measure(Mine())
    declared.fetch()
    print(declared.declaration.code)
    results.append(declared.open("cpu").measure(None)["level"])
print(*results, sep="\\n")
""")
    assert first == again != changed
    assert results == ["2", "2", "3"]


def test_an_annotation_may_name_what_only_type_checkers_import(tmp_path):
    path = str(tmp_path / "measure.pickle")
    run_script(f"""
if typing.TYPE_CHECKING:
    from faceloom import Window

def double(window: Window) -> int: return 2 * window

class Mine(Layer):
    gain: int = 1
    def __call__(self, window: Window): return self.gain * double(window)

with open({path!r}, "wb") as file:
    pickle.dump(SerialisedMeasure.from_measure(Mine(gain=5)), file)
""")
    assert run_script(f"with open({path!r}, 'rb') as file: print(pickle.load(file).load_measure()(3))") == ["30"]
