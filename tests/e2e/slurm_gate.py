"""A measure that holds a build at a known point, and reports what its worker sees."""

import json
import os
import time
from itertools import count
from pathlib import Path

import ray

from faceloom import Measure


class Gate(Measure):
    """Call N writes ``N.json`` into the folder ``GATE``. All but the first then wait until that has a file ``open``."""

    statistics = {"frames": ("frames", "length of the window")}

    def __call__(self, window):
        folder = Path(os.environ["GATE"])
        seen = {"node": os.environ["SLURMD_NODENAME"], "nodes": [node["Resources"] for node in ray.nodes()]}
        report = folder / f"{os.getpid()}.tmp"
        report.write_text(json.dumps(seen))
        for number in count():
            try:
                (folder / f"{number}.json").hardlink_to(report)
                break
            except FileExistsError:
                continue
        report.unlink()
        while number and not (folder / "open").exists():
            time.sleep(0.1)
        return {"frames": window.length}
