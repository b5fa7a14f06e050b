"""The folder of a run says why the run cannot go on there."""

from pathlib import Path

import pytest

from faceloom.errors import UserError
from faceloom.shards.side_tables.receipts import Receipt, write_receipt
from faceloom.training.run_folder import claim


def test_a_run_whose_data_was_taken_down_says_so(tmp_path: Path) -> None:
    data = tmp_path / "dataset"
    record = {"deciding": {"samples": "a"}, "config": {}, "drawings": {}, "data": [str(data)]}
    claim(tmp_path / "run", record, resume=False)
    receipt = Receipt(when="2026-01-02T03:04:05Z", reason="", request="0" * 64, clips=1, samples=1, files=(), keys=())
    write_receipt(data, receipt)

    claim(tmp_path / "run", record, resume=True)  # with the same samples

    with pytest.raises(UserError, match=rf"samples: a → b\n  footage was taken down from {data} on 2026-01-02\n"):
        claim(tmp_path / "run", record | {"deciding": {"samples": "b"}}, resume=True)
