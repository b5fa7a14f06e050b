"""The README's example of a layer works as written. tests/reading/test_one_answer.py runs its example of reading."""

import re
from pathlib import Path

import pytest
import torch

import faceloom
from tests.archives import unpack
from tests.e2e import command

ROOT = Path(__file__).parents[1]


@pytest.mark.e2e
def test_the_layer_of_the_readme_stores_the_gap_between_the_lips(tmp_path, monkeypatch):
    readme = (ROOT / "README.md").read_text("utf-8")
    unpack(ROOT / "tests/stored_data/c807b59b.tar.xz", tmp_path)
    monkeypatch.chdir(tmp_path)
    Path("reviewed").rename("talks")
    Path("my_layer.py").write_text(re.findall(r"```python\n(.*?)```", readme, re.DOTALL)[1])

    dataset, layer = re.search(r"`faceloom add (\S+) (\S+)`", readme).groups()
    command.faceloom("add", tmp_path / dataset, tmp_path / layer)

    sample = faceloom.open("talks").torch(["landmarks", "valid", "lips.gap"])[0]
    upper_lip, lower_lip = sample["landmarks"][sample["valid"], 13:15, 1].T
    assert (lower_lip - upper_lip).max() > 1
    torch.testing.assert_close(sample["lips.gap"][sample["valid"]], lower_lip - upper_lip, atol=0.01, rtol=0)
