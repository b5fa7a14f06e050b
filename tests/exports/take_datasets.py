"""A dataset with one long take, and the targets that export whole takes."""

import numpy as np

from faceloom.builder.recipe import BuildRecipe
from faceloom.curation.stored_settings import store_config
from faceloom.shards.dataset import DatasetRecord
from tests import videos
from tests.exports.numbered_footage import CROP, HEIGHT, WIDTH, dataset_of

S2V, INFINITETALK, FLASHHEAD = ["videox-fun:s2v", "videox-fun:infinitetalk", "videox-fun:flashhead"]
SIZE = "96x64"


def built_for_takes(folder, trainer, seconds, rate=25, *, flash_s=1.0, late_s=0.0, size=SIZE, longer=None):
    """A dataset with one take that begins at 0.5 s, and the time of its flash within the take.

    The click comes ``late_s`` after the flash, and curation has measured that. ``longer`` adds to the take's metadata.
    """
    folder.mkdir(exist_ok=True)
    times = np.arange(round((seconds + 1) * rate)) / float(rate)
    first, last, flash = (np.abs(times - time).argmin() for time in (0.5, 0.5 + seconds, 0.5 + flash_s))
    # The flash lasts 0.1 s, so that a lower frame rate cannot skip it.
    dark, bright = (np.full((HEIGHT, WIDTH, 3), level, np.uint8) for level in (30, 220))
    frames = [bright if 0 <= time - times[flash] < 0.1 else dark for time in times]
    click = videos.clicks(seconds + 1, [times[flash] + late_s])
    videos.write(folder / "source.mp4", frames, rate=rate, sound=click, options={"preset": "ultrafast"})

    framed = {"crop_xywh": list(CROP), "size": [int(side) for side in size.split("x")]}
    meta = {"audio": "kept", "audio_moved_ms": round(-1000 * late_s), "framed": framed}
    meta["longer"] = {"pts_s": [times[first], times[last]], "framed": framed, **(longer or {})}
    dataset = dataset_of(folder, times * 1000, more=meta, start=0.5)
    config = BuildRecipe(trainer, {"frames": "take", "size": size}).make_config()
    DatasetRecord.load(dataset).model_copy(update={"config": store_config(config)}).save(dataset)
    return dataset, times[flash] - times[first]
