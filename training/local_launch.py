"""Start the ranks of a training run on this machine, for ``faceloom train --workers N``.

This is torchrun, with its rendezvous in a private file. ``torchrun --standalone`` would listen on all interfaces, without
authentication.
"""

import os
from collections.abc import Sequence
from pathlib import Path
from tempfile import TemporaryDirectory

from torch.distributed import run as torchrun
from torch.distributed.elastic.multiprocessing.api import SignalException
from torch.distributed.elastic.multiprocessing.errors import ChildFailedError

from faceloom.host.launchers import list_shutdown_timeout_option
from faceloom.training.distributed.loopback import LOOPBACK_ADDRESS


def launch_local_ranks(num_ranks: int, words: Sequence[object]) -> int:
    """Run ``faceloom train WORDS`` in several processes, and pass stop signals on to them. Call this in the main thread.

    Returns:
        The exit code of the first rank that failed, 128 plus the number of the signal that ended the run, or 0.
    """
    # With this variable, torchrun serves no store for the ranks. Rank 0 then serves one, on loopback.
    os.environ["TORCH_DISABLE_SHARE_RDZV_TCP_STORE"] = "1"
    os.environ.setdefault("OMP_NUM_THREADS", "1")  # torchrun has the same default, but warns about it.
    with TemporaryDirectory(prefix="faceloom-ranks-") as folder:
        arguments = [
            f"--nproc-per-node={num_ranks}",
            "--rdzv-backend=c10d",
            "--rdzv-conf=store_type=file",
            f"--rdzv-endpoint={Path(folder, 'rendezvous')}",
            f"--local-addr={LOOPBACK_ADDRESS}",
            f"--log-dir={folder}",
            *list_shutdown_timeout_option(),
            *("-m", "--", "faceloom.training"),
            *map(str, words),
        ]
        try:
            torchrun.run(torchrun.parse_args(arguments))  # type: ignore[no-untyped-call]
        except SignalException as error:
            return 128 + error.sigval
        except ChildFailedError as error:
            exit_code = error.get_first_failure()[1].exitcode
            return exit_code if exit_code > 0 else 128 - exit_code  # A negative code is the number of a signal.
    return 0
