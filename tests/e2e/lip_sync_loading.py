"""Read an export with LatentSync's or MuseTalk's own dataset classes in every configuration, and print a JSON report.

Arguments: ``latentsync``, ``musetalk`` or ``mask``, the trainer's checkout, and the export. With ``mask``, dlib's landmarks
of every frame are compared with LatentSync's mask. Run this in an empty folder.
"""

import json
import os
import random
import sys
from importlib.util import find_spec
from pathlib import Path
from types import SimpleNamespace

import av
import cv2
import numpy as np
from omegaconf import OmegaConf

task = sys.argv[1]
checkout, export = (Path(argument).absolute() for argument in sys.argv[2:])
sys.path.insert(0, str(checkout))
random.seed(0)


def load_latentsync():
    os.chdir(checkout)  # Its modules read their settings and mask from the current folder.
    sys.modules["insightface"] = sys.modules["insightface.app"] = SimpleNamespace(FaceAnalysis=None)  # For inference.
    from latentsync.data.syncnet_dataset import SyncNetDataset
    from latentsync.data.unet_dataset import UNetDataset

    for path in sorted(checkout.glob("configs/*net/*.yaml")):
        is_unet = path.parent.name == "unet"
        config = OmegaConf.merge(*map(OmegaConf.load, (path, export / ("train.yaml" if is_unet else "syncnet.yaml"))))
        lists = [] if is_unet else filter(None, (config.data.train_fileslist, config.data.val_fileslist))
        for dataset in [UNetDataset("", config)] if is_unet else [SyncNetDataset("", name, config) for name in lists]:
            dataset.worker_init_fn(0)
            # The loader ignores its index and draws a video at random, so it gets one at a time.
            for video in list(dataset.video_paths):
                dataset.video_paths = [video]
                sample = dataset[0]
                frames = sample["gt_pixel_values" if is_unet else "frames"]
                mel = np.shape(sample["mel" if is_unet else "audio_samples"])
                yield {"stage": path.stem, "clip": Path(video).stem, "shape": frames.shape, "mel": mel}


def load_musetalk():
    from musetalk.data.dataset import PortraitDataset
    from transformers import WhisperFeatureExtractor

    Path("dataset").mkdir()
    Path("dataset/HDTF").symlink_to(export)
    for stage in ("stage1", "stage2"):
        config = OmegaConf.load(checkout / f"configs/training/{stage}.yaml")
        WhisperFeatureExtractor().save_pretrained(config.whisper_path)
        (dataset,) = PortraitDataset({**config, **config.data, "T": config.data.n_sample_frames}).datasets
        dataset.max_attempts = 5  # A window at the very end of a clip lacks the last of its audio, and is drawn again.
        for meta in sorted(set(dataset.meta_paths)):
            dataset.meta_paths = [meta]
            sample = dataset[0]
            yield {
                "stage": stage,
                "clip": Path(meta).stem,
                "shape": sample["pixel_values_vid"].shape,
                "mel": sample["mel"].shape,
            }


def measure_mask():
    import dlib

    models = Path(find_spec("face_recognition_models").origin).with_name("models")
    predict = dlib.shape_predictor(str(models / "shape_predictor_68_face_landmarks.dat"))
    detect = dlib.get_frontal_face_detector()
    is_masked = cv2.imread(str(checkout / "latentsync/utils/mask.png"), cv2.IMREAD_GRAYSCALE) < 128
    width, height, border = 150, 200, 50
    for video in sorted(export.glob("clips/*.mp4")):
        box = None
        fits = []
        with av.open(video) as container:
            for index, frame in enumerate(container.decode(video=0)):
                # Undo the squeeze of the canvas, because dlib expects an undistorted face with some room around it.
                image = cv2.resize(frame.to_ndarray(format="gray"), (width, height), interpolation=cv2.INTER_AREA)
                image = np.pad(image, border, mode="edge")
                if index % 5 == 0 or box is None:
                    box = max(detect(image), key=dlib.rectangle.area, default=box)
                if box is None:
                    fits.append(False)
                    continue
                points = np.array([(point.x, point.y) for point in predict(image, box).parts()]) - border
                x, y = np.clip(points / (width, height) * len(is_masked), 0, len(is_masked) - 1).astype(int).T
                fits.append(bool(is_masked[y[48:], x[48:]].all() and not is_masked[y[36:48], x[36:48]].any()))
        yield {"clip": video.stem, "frames": len(fits), "fitting": sum(fits)}


report = list({"latentsync": load_latentsync, "musetalk": load_musetalk, "mask": measure_mask}[task]())
sys.stdout.write("\n" + json.dumps(report))
