"""What a batch leaves behind when it does not come to its end."""

import subprocess
import sys
from pathlib import Path

import pytest

from faceloom.animation.animate_config import AnimateConfig
from faceloom.animation.batch.results import write_results
from faceloom.animation.batch.runner import BatchPlan, BatchRunner, plan_batch
from faceloom.config import load
from faceloom.errors import UserError


def test_an_interrupted_batch_leaves_no_half_written_video(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def engine(_runner: BatchRunner) -> None:
        (tmp_path / ".talk.mp4.0123abcd.faceloom-tmp").write_bytes(b"half")
        raise KeyboardInterrupt

    monkeypatch.setattr(BatchRunner, "_engine", engine)
    plan = BatchPlan("model", AnimateConfig(), (), tmp_path, {}, {})
    with pytest.raises(KeyboardInterrupt):
        BatchRunner(plan, 1, lambda _: None).run()
    assert list(tmp_path.iterdir()) == []


def test_the_process_that_hands_out_pairs_does_without_torch() -> None:
    """Its import takes longer than everything else that this process does."""
    code = "import sys, faceloom.animation.batch.runner; print('torch' in sys.modules)"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout.strip() == "False"


@pytest.mark.parametrize("begun", [False, True])
def test_a_begun_batch_keeps_its_look(tmp_path: Path, begun: bool) -> None:
    def plan(*settings: str) -> BatchPlan:
        return plan_batch(tmp_path / "model", load(AnimateConfig, None, settings), [], tmp_path)

    assert plan().config.portrait.keep_look
    write_results(tmp_path, [], plan(f"portrait.keep_look={begun}").run)
    assert plan().config.portrait.keep_look is begun
    with pytest.raises(UserError, match="keep_look"):
        plan(f"portrait.keep_look={not begun}")
