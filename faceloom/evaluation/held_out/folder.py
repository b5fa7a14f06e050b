"""The name of the folder to which ``faceloom evaluate`` writes held-out samples.

It has a module of its own, so that ``faceloom animate --batch`` can recognise these files without importing torch.
"""

from pathlib import Path

from faceloom.shards.schema import CLIP_ID

FOLDER = "held-out"


def is_sample_file(path: Path) -> bool:
    """Return whether ``path`` is named like the portrait or the driving video of a held-out sample."""
    return path.parent.name == FOLDER and bool(CLIP_ID.fullmatch(path.stem))
