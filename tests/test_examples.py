"""The scripts of ``examples/`` run, and the docs link to them and show them as they are."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests import fetched
from tests.archives import unpack
from tests.e2e.command import environment_with

ROOT = Path(__file__).parents[1]
EXAMPLES = sorted((ROOT / "examples").glob("*.py"))
PRINTS = {
    "train_loop.py": r"0 \[.*\] torch.Size\(\[2, 16, 13, 60, 90\]\)\n1 .*\n2 .*\n",
    "decode_video.py": r"torch.Size\(\[2, 49, 480, 720, 3\]\) \[12.0, 12.0\]\n",
    "ask_ledger.py": r" +2 kept\nkept with a yaw of at most 30 degrees: 2\nduplicate +passed[\s\S]*\npadding +passed[\s\S]*"
    r"\nhand +not reached[\s\S]*",
}


def output(script: str, *arguments: Path) -> str:
    line = [sys.executable, str(ROOT / "examples" / script), *map(str, arguments)]
    done = subprocess.run(line, capture_output=True, text=True, env=environment_with(None), cwd=arguments[0].parent)
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.fixture(scope="module")
def dataset(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Two samples with latents."""
    root = tmp_path_factory.mktemp("examples")
    unpack(ROOT / "tests/stored_data/0.1.0.tar.xz", root)
    return root / "dataset"


@pytest.mark.parametrize("script", PRINTS)
def test_an_example_reads_a_dataset(script: str, dataset: Path) -> None:
    assert re.fullmatch(PRINTS[script], output(script, dataset))


@pytest.mark.slow
@pytest.mark.e2e
def test_an_example_curates_a_folder(tmp_path: Path) -> None:
    footage = tmp_path / "footage"
    footage.mkdir()
    shutil.copy(fetched.model("demo/carphone_pristine.mp4"), footage / "man.mp4")
    assert output("curate.py", footage, tmp_path / "dataset") == "man.mp4 rejected face_too_small\n"
    assert output("build.py", footage, tmp_path / "built") == "0 clips, 0 of 4 s\n1 rejected too_short\n"


def test_no_example_goes_untested() -> None:
    recipes = {"speech_layer.py", "mask_layer.py", "latents_layer.py"}  # tests/e2e/test_recipes.py runs these
    assert {path.name for path in EXAMPLES} == {"build.py", "curate.py", "own_measure.py", *recipes, *PRINTS}


@pytest.mark.parametrize("path", EXAMPLES, ids=lambda path: path.name)
def test_a_page_links_to_the_example_and_any_copy_is_current(path: Path) -> None:
    manual = "".join(page.read_text("utf-8") for page in (ROOT / "docs").rglob("*.md"))
    code = path.read_text()
    assert f"/examples/{path.name})" in manual
    assert manual.count(code.partition("\n")[0]) == manual.count(f"```python\n{code}```")
