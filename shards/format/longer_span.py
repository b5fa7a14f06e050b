"""Read the longer span of the shot that curation may record around a sample, for clips that outlast the sample."""

from typing import Any


def long_enough(meta: dict[str, Any], fps: int, frames: int) -> dict[str, Any]:
    """Return the metadata of the time span from which a clip of ``frames`` frames is extracted.

    This is the sample's ``meta`` itself, unless the sample is too short and records a ``longer`` span of the shot
    around it. In that case the entries of the longer span, such as its crop, replace the sample's. The span's ``pts_s``
    has only its first and last time, so ``n_valid`` becomes 2.
    """
    duration_s = meta["pts_s"][meta["n_valid"] - 1] - meta["pts_s"][0]
    if "longer" not in meta or duration_s * fps + 1 >= frames:
        return meta
    longer_meta: dict[str, Any] = meta["longer"]
    return {**meta, **longer_meta, "n_valid": len(longer_meta["pts_s"])}
