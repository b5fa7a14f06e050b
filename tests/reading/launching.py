"""Launch a script on two ranks of a training framework."""

import os
import subprocess
import sys
from pathlib import Path

from tests.offline import make_head_variables

ROOT = Path(__file__).parents[2]


def launch(framework, folder, *script):
    torchrun = ["-m", "torch.distributed.run", "--standalone", "--local-addr=127.0.0.1", "--nproc-per-node=2"]
    command = [sys.executable, *torchrun * (framework in ("torchrun", "accelerate")), *map(str, script)]
    variables = os.environ | {"ACCELERATE_USE_CPU": "1", "CUDA_VISIBLE_DEVICES": "", "RAY_ADDRESS": "local"}
    if framework == "ray":  # the example starts a full head
        variables |= make_head_variables(folder)
    done = subprocess.run(command, cwd=folder, env=variables, capture_output=True, text=True, timeout=1100)
    assert done.returncode == 0, done.stderr[-5000:]
    return done.stdout
