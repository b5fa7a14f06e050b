"""Read an export with VideoX-Fun's own dataset classes, as its training scripts create them, and print a JSON report.

Arguments: the checkout, the name of the class, and the arguments that Faceloom prints for the trainer.
"""

import argparse
import json
import random
import sys
from importlib import import_module
from pathlib import Path
from types import ModuleType

checkout, class_name, *printed = sys.argv[1:]
parser = argparse.ArgumentParser()
for option in ("--train_data_dir", "--train_data_meta"):
    parser.add_argument(option)
for option in ("--video_sample_stride", "--video_sample_n_frames"):
    parser.add_argument(option, type=int)
arguments, _ = parser.parse_known_args(printed)

# The `__init__` of this package imports the loaders of other models, with more dependencies.
sys.modules["loaders"] = package = ModuleType("loaders")
package.__path__ = [str(Path(checkout, "videox_fun/data"))]
dataset = getattr(import_module("loaders.dataset_video"), class_name)(
    arguments.train_data_meta,
    arguments.train_data_dir,
    video_sample_size=128,
    video_sample_stride=arguments.video_sample_stride,
    video_sample_n_frames=arguments.video_sample_n_frames,
    enable_bucket=True,
    enable_inpaint=True,
    enable_motion_info=True,
)

random.seed(0)
report = []
for index in [*range(len(dataset))] * 3:
    sample = dataset[index]  # If the row cannot be read, this has another index.
    report.append(
        {
            "index": sample["idx"],
            "frames": len(sample["pixel_values"]),
            "fps": sample["fps"],
            "audio_s": len(sample["audio"]) / sample["sample_rate"],
            "motion_frames": int((sample["motion_pixel_values"] != 127.5).any(axis=(1, 2, 3)).sum()),
        }
    )
sys.stdout.write(json.dumps(report))
