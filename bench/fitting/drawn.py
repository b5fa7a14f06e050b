"""How well the measure ``words`` tells drawn faces from photographed ones: python -m bench.drawn DRAWN PHOTOS.

Each folder holds images of one face each. An image is shrunk to a sample's height, and its face is aligned as in curation.

The recorded result has examples from the repositories of SadTalker, LivePortrait, MakeItTalk and DeepFace, and 19 frames of
public demo videos. Generated images that look like photographs were left out. The phrases were fixed before the run.
"""

import argparse
import time
from pathlib import Path

import numpy as np
from PIL import Image, ImageOps

from bench.fitting.refitting import store_version
from faceloom import Window
from faceloom.curation.measure.siglip import fetch_model
from faceloom.curation.measure.words import Words
from faceloom.errors import UserError
from faceloom.landmarks.face_reader import FaceReader
from faceloom.shards.schema import HEIGHT
from faceloom.weights import hub


class Still(Window):
    """A window of one image."""

    fps, length = 1.0, 1

    def __init__(self, path: Path, reader: FaceReader) -> None:
        image = ImageOps.exif_transpose(Image.open(path)).convert("RGB")
        image.thumbnail((10 * HEIGHT, HEIGHT))
        self._image = np.asarray(image)
        self._points = reader.still(self._image).points[..., :2] * image.size

    def audio(self) -> None:
        """An image has none."""

    def frames_at(self, _at: np.ndarray) -> list[np.ndarray]:
        """Return the image."""
        return [self._image]

    def landmarks_at(self, _at: np.ndarray) -> np.ndarray:
        """Return the image's landmarks."""
        return self._points


def store_captions(words: Words) -> None:
    """Write the embeddings of the loaded measure as a new version of ``drawn_captions``. The file names its texts."""
    siglip, folder, row = words.loaded, fetch_model(words.model, "the model"), hub.recorded(words.model)
    embedded = {text: (siglip._scale * each).astype(np.float16) for text, each in siglip._texts.items()}
    files = sorted(filter(Path.is_file, folder.iterdir()))
    sources = [(str(folder), row.hub_id, row.licence)] if row else []
    store_version("drawn_captions", lambda path: np.savez(path, **embedded), files, sources)


def main() -> None:
    """Print each score, then what some limits would reject."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folders", nargs=2, type=Path, metavar="FOLDER")
    parser.add_argument("--store", action="store_true", help="also store a new version of the captions' embeddings")
    words = Words()
    words = words.using(words.load("cpu"))
    if parser.parse_args().store:
        store_captions(words)
    scores: tuple[list[float], list[float]] = [], []
    cpu_s = []
    with FaceReader("mediapipe", "bench.drawn") as reader:
        for folder, found in zip(parser.parse_args().folders, scores, strict=True):
            for path in sorted(folder.iterdir()):
                try:
                    window = Still(path, reader)
                except UserError:
                    print(f"no face  {path}")
                    continue
                begun = time.process_time()
                found.append(words(window)["drawn"])
                cpu_s.append(time.process_time() - begun)
                print(f"{found[-1]:.3f}    {path}")
    drawn, photos = map(np.array, scores)
    print(f"AUC {np.mean(drawn[:, None] > photos):.3f}; {np.median(cpu_s):.1f} CPU s per face")
    for limit in (0.25, 0.5, 0.75, 0.9):
        caught, lost = np.sum(drawn > limit), np.sum(photos > limit)
        print(f"max_drawn={limit} rejects {caught} of {len(drawn)} drawn faces and {lost} of {len(photos)} photos")


if __name__ == "__main__":
    main()
