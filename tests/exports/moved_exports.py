"""Make an export, relocate it, and read the commands in its README."""

import re
import subprocess
import sys

import pyarrow as pa
import pyarrow.parquet as pq
from PIL import Image

from faceloom.exports.registry import TARGETS
from tests.exports.trainer_folders import SIZES, video
from tests.exports.writing import write_lists

FRAMES = {"a": 9, "b": 17}
STILLS = {"s.png": (128, 192), "t.jpg": (1600, 1200)}
ODD = 'Jörg\'s "a\\b" #1: ${HOME} {x}\u2028🙂'


def list_clips(out, trainer, clips=SIZES):
    sizes = dict.fromkeys(clips, SIZES["a"])
    write_lists(out, TARGETS[trainer], (9, 17), [(name, "export/import") for name in clips], sizes, FRAMES)


def made(out, trainer, clips=SIZES):
    for folder in ("videos", "images"):
        (out / folder).mkdir(parents=True)
    for name in clips:
        video(out / f"videos/{name}.mp4", FRAMES[name], TARGETS[trainer].fps, heard=trainer == "ltx2")
        (out / f"videos/{name}.txt").write_text("a man")
    rows = []
    for name, (width, height) in STILLS.items():
        Image.new("RGB", (width, height)).save(out / "images" / name)
        (out / f"images/{name[0]}.txt").write_text("a man")
        rows.append({"still_id": name[0], "file": f"images/{name}", "prompt": "a", "width": width, "height": height})
    pq.write_table(pa.Table.from_pylist(rows), out / "stills.parquet")
    (out / "export.json").write_text("{}")
    list_clips(out, trainer, clips)
    return out


def relocate(out, *words):
    """Without any installed package."""
    return subprocess.run([sys.executable, "-IS", out / "relocate.py", *words], capture_output=True, text=True, cwd="/")


def commands(out):
    return "".join(re.findall(r"```bash\n(.*?)```", (out / "README.md").read_text(), re.DOTALL)).splitlines()
