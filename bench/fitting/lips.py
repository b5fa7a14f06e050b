"""Fit the model that finds where the face mesh has parted lips by mistake, and store it as a new version of ``lips``.

    python -m bench.fitting.lips --closed neutral/*.jpg --photos portraits/*.jpg --videos talks/*.mp4 --source ...

All inputs must be sharp. The lips in ``--closed`` must meet. In ``--photos`` and ``--videos``, the mesh's own gap counts
as true, and faces whose lips are neither clearly closed nor clearly open are left out. Each face is redrawn and filmed
badly many times, as ``lips_drawn`` describes. The model learns the true gap from the result, without the mesh's help.
Judge a fit with ``bench.lip_gaps``, on other people.

The provenance of each version lists its files. Folders whose names begin with ``closed`` were passed as ``--closed``.
"""

import argparse
from collections.abc import Iterable, Iterator
from itertools import islice
from pathlib import Path
from typing import NamedTuple

import av
import cv2
import numpy as np
import torch
from torch import nn

from bench.fitting.lips_drawn import CLOSED_PX, LOWER, MOUTH_AT, PUPILS_PX, SIDE_PX, UPPER, Portrait, film, redraw
from bench.fitting.refitting import add_source_option, store_version
from faceloom.curation.networks.litert_graph import LiteRtGraph
from faceloom.landmarks import lips, topology
from faceloom.landmarks.landmarker import Landmarker, landmarker_file

_MAX_PHOTO_PX = 1100
_MIN_PUPILS_PX = 60
"""The distance between the pupils below which a face is not sharp enough."""
_MAX_CLOSED_PX = 1.0
_MIN_OPEN_PX = 3.2
"""In a sharp portrait, the mesh's gap is doubtful between these two."""
_MIN_SMILE_PX = 9
"""The gap from which a portrait can supply teeth."""
_TAKES_PER_DRAWING = 3
_LAYERS = (16, (1, 2)), (32, (2, 2)), (32, (1, 1)), (48, (2, 2)), (48, (2, 1))
"""The channels and the strides of each convolution."""
_HIDDEN_CHANNELS = 64
_BATCH_SIZE = 96
_SHIFT_WEIGHT = 25
"""The factor on the position of the gap's middle in the loss."""


class Examples(NamedTuple):
    """N results of :func:`faceloom.landmarks.lips.crop_mouth`, each with the true gap and the true shift of its middle."""

    mouths: np.ndarray
    gaps: np.ndarray
    shifts: np.ndarray


def straighten(image: np.ndarray, points: np.ndarray) -> tuple[np.ndarray, np.ndarray, float]:
    """Return the pixels and landmarks of a :class:`Portrait`, and the distance between the pupils in the image."""
    height, width = image.shape[:2]
    points_px = points * [width, height, width]
    pupils = points_px[topology.LEFT_PUPIL] - points_px[topology.RIGHT_PUPIL]
    pupils_px = float(np.linalg.norm(pupils))
    scale = PUPILS_PX / pupils_px
    if scale < 1:
        image = cv2.resize(image, None, fx=scale, fy=scale, interpolation=cv2.INTER_AREA)
        points_px = points_px * scale
    cos, sin = pupils[:2] / np.hypot(*pupils[:2]) * max(scale, 1)
    turn = np.array([[cos, sin], [-sin, cos]])
    shift = MOUTH_AT - turn @ points_px[topology.INNER_LIP_MIDDLES[0], :2]

    # OpenCV maps the centres of pixels.
    to_portrait = np.column_stack([turn, shift + turn.sum(axis=1) / 2 - 0.5])
    size = (SIDE_PX, SIDE_PX)
    pixels = cv2.warpAffine(image, to_portrait, size, flags=cv2.INTER_CUBIC, borderMode=cv2.BORDER_REPLICATE)
    return pixels, points_px[:, :2] @ turn.T + shift, pupils_px


def label_portrait(pixels: np.ndarray, points: np.ndarray, pupils_px: float, *, is_closed: bool) -> Portrait | None:
    """Return the portrait for a result of :func:`straighten`, or None if it is too small or its gap is doubtful."""
    points = points.copy()
    cheeks = [cv2.getRectSubPix(pixels, (7, 7), points[index]) for index in topology.CHEEK_CENTRES]
    portrait = Portrait(pixels, points, np.median(np.reshape(cheeks, (-1, 3)), axis=0) + 1)
    if is_closed or portrait.gap_px < _MAX_CLOSED_PX:
        seam = _trace_seam(pixels, (points[UPPER] + points[LOWER]) / 2)
        points[UPPER] = np.subtract(seam, [0, CLOSED_PX / 2])
        points[LOWER] = np.add(seam, [0, CLOSED_PX / 2])
    elif portrait.gap_px < _MIN_OPEN_PX:
        return None
    return portrait if pupils_px >= _MIN_PUPILS_PX else None


def _trace_seam(pixels: np.ndarray, points: np.ndarray) -> np.ndarray:
    """Move the points ``[9, 2]`` up or down onto the darkest smooth line near them."""
    grey = cv2.blur(pixels.mean(axis=2, dtype=np.float32), (7, 1))
    shifts = np.arange(-3, 3.1, 0.25)
    darkest = [
        min(shifts, key=lambda shift: cv2.getRectSubPix(grey, (1, 1), (x, y + shift)).item() + shift**2 / 2)
        for x, y in points - 0.5
    ]
    along = np.linspace(-1, 1, len(points))
    return points + np.outer(np.polyval(np.polyfit(along, darkest, 2), along), [0, 1])


def _read_portraits(images: Iterable[np.ndarray], landmarker: Landmarker, *, is_closed: bool = False) -> list[Portrait]:
    """Return the portrait of each image that has a usable one."""
    portraits = (
        label_portrait(*straighten(image, face.points), is_closed=is_closed)
        for image in images
        for face in landmarker.faces(image, (0, 0, image.shape[1], image.shape[0]))[:1]
    )
    return [portrait for portrait in portraits if portrait]


def _read_photo(path: Path) -> np.ndarray:
    photo = cv2.imread(str(path), cv2.IMREAD_COLOR_RGB)
    if photo is None:
        raise SystemExit(f"{path} is not an image")
    while len(photo) > _MAX_PHOTO_PX:
        photo = cv2.resize(photo, None, fx=0.5, fy=0.5, interpolation=cv2.INTER_AREA)
    return photo


def _read_every_second_frame(paths: Iterable[Path]) -> Iterator[np.ndarray]:
    for path in paths:
        with av.open(str(path)) as video:
            yield from (frame.to_ndarray(format="rgb24") for frame in islice(video.decode(video=0), 0, None, 2))


def draw_examples(photos: list[Portrait], frames: list[Portrait], count: int, seed: int) -> Examples:
    """Redraw and film portraits: photos of closed lips, other photos, and frames of speech."""
    random = np.random.default_rng(seed)
    closed = [photo for photo in photos if photo.is_closed]
    parted = [photo for photo in photos if not photo.is_closed]
    smiles = [photo for photo in photos if photo.gap_px > _MIN_SMILE_PX]

    # Full lips, dark skin and narrow gaps are rare in the inputs, so draw them more often, and turned heads less often.
    portraits = [*closed, *parted, *frames]
    odds = np.concatenate(
        [
            fraction * _normalise([_weigh(portrait) for portrait in group])
            for fraction, group in ((0.5, closed), (0.2, parted), (0.3, frames))
        ]
    )
    skin_odds = _normalise([photo.skin.mean() ** -4 for photo in photos])
    num_drawings = count // _TAKES_PER_DRAWING
    examples = []
    for index, skin_index in zip(
        random.choice(len(portraits), num_drawings, p=_normalise(odds)),
        random.choice(len(photos), num_drawings, p=skin_odds),
        strict=True,
    ):
        portrait = portraits[index]
        skin = photos[skin_index].skin * random.uniform(0.85, 1.2)
        pixels, middles = redraw(portrait, smiles[random.integers(len(smiles))], skin, random)
        examples += (_film_example(portrait, pixels, middles, random) for _ in range(_TAKES_PER_DRAWING))
    return Examples(*map(np.array, zip(*examples, strict=True)))


def _weigh(portrait: Portrait) -> float:
    """Return the odds with which a portrait is drawn among those of its kind."""
    _, half_width = portrait.middle_and_half_width
    return (portrait.lips_px * min(half_width, 32)) ** 3 / max(portrait.gap_px, 8) ** 2


def _normalise(odds: Iterable[float]) -> np.ndarray:
    values = np.array([*odds])
    return values / values.sum()


def _film_example(
    portrait: Portrait, pixels: np.ndarray, middles: np.ndarray, random: np.random.Generator
) -> tuple[np.ndarray, float, float]:
    """Film a redrawn portrait, and cut its mouth out about where the mesh would. Return one row of :class:`Examples`."""
    frame, view = film(pixels, random)
    middle, half_width = portrait.middle_and_half_width
    centre = random.normal([middle, middles.mean()], 1.7)
    unit_px = PUPILS_PX * random.normal(1, 0.04)
    width_px = 2 * half_width * lips.MOUTH_WIDTHS * random.normal(1, 0.06)
    axes = np.array([[width_px / lips.INPUT_COLUMNS, 0], [random.normal(0, 0.06), unit_px / lips.ROWS_PER_UNIT]])
    origin = centre - axes @ [lips.INPUT_COLUMNS / 2, lips.INPUT_ROWS / 2]
    mouth = lips.crop_mouth(frame, view @ np.vstack([np.column_stack([axes, origin]), [0, 0, 1]]))
    return mouth, (middles[1] - middles[0]) / unit_px, (middles.mean() - centre[1]) / unit_px


def fit(examples: Examples, epochs: int) -> nn.Sequential:
    """Train a model. Its outputs are the logit of each gap in ``lips.GAPS``, and then the weighted shift."""
    torch.manual_seed(0)
    layers: list[nn.Module] = []
    channels, rows, columns = 3, lips.INPUT_ROWS, lips.INPUT_COLUMNS
    for width, stride in _LAYERS:
        layers += nn.Conv2d(channels, width, 3, stride, 1, bias=False), nn.BatchNorm2d(width), nn.ReLU()
        channels, rows, columns = width, rows // stride[0], columns // stride[1]
    layers += nn.Conv2d(channels, _HIDDEN_CHANNELS, (rows, columns), bias=False), nn.BatchNorm2d(_HIDDEN_CHANNELS)
    model = nn.Sequential(*layers, nn.ReLU(), nn.Conv2d(_HIDDEN_CHANNELS, len(lips.GAPS) + 1, 1), nn.Flatten())
    model = model.to(memory_format=torch.channels_last)

    # Labels are blurred, and more so for wide gaps, because the mesh has made them.
    gaps = examples.gaps.clip(0, lips.GAPS[-1])[:, None]
    targets = torch.from_numpy(-0.5 * ((lips.GAPS - gaps) / (0.008 + 0.08 * gaps)) ** 2).float().softmax(dim=1)
    shifts = torch.from_numpy(_SHIFT_WEIGHT * examples.shifts).float()

    num_steps = len(targets) // _BATCH_SIZE
    optimiser = torch.optim.AdamW(model.parameters(), weight_decay=0.1, fused=True)
    schedule = torch.optim.lr_scheduler.OneCycleLR(optimiser, 6e-3, total_steps=epochs * num_steps, pct_start=0.15)
    for epoch in range(epochs):
        mean_loss = 0.0
        for batch in torch.randperm(len(targets))[: num_steps * _BATCH_SIZE].view(num_steps, -1):
            inputs = torch.from_numpy(lips.normalise_mouths(examples.mouths[batch.numpy()]))
            inputs = inputs.flip(2) if torch.rand(()) < 0.5 else inputs
            colour_mixing = torch.eye(3) + 0.08 * torch.randn(_BATCH_SIZE, 3, 3)
            inputs = (inputs.flatten(1, 2) @ colour_mixing).reshape(inputs.shape).permute(0, 3, 1, 2)
            with torch.autocast("cpu"):
                outputs = model(inputs).float()
            loss = nn.functional.cross_entropy(outputs[:, :-1], targets[batch])
            loss += nn.functional.smooth_l1_loss(outputs[:, -1], shifts[batch], beta=0.2)
            optimiser.zero_grad()
            loss.backward()
            optimiser.step()
            schedule.step()
            mean_loss += loss.item() / num_steps
        print(f"epoch {epoch + 1}: loss {mean_loss:.3f}", flush=True)
    return model.eval()


def pack(model: nn.Sequential) -> bytes:
    """Return a trained model as a ``.tflite`` file, whose last output is the shift itself."""
    graph = LiteRtGraph((1, lips.INPUT_ROWS, lips.INPUT_COLUMNS, 3))
    tensor = graph.input
    last = model[-2]
    fused = [nn.utils.fuse_conv_bn_eval(model[index], model[index + 1]) for index in range(0, len(model) - 2, 3)]
    for layer in (*fused, last):
        weight = layer.weight.detach().permute(0, 2, 3, 1).numpy().copy()
        bias = layer.bias.detach().numpy().copy()
        if layer is last:
            weight[-1] /= _SHIFT_WEIGHT
            bias[-1] /= _SHIFT_WEIGHT
        _, rows, columns, channels = tensor.shape
        if layer.padding == (1, 1):
            rows, columns = rows + 2, columns + 2
            tensor = graph.apply("PAD", [tensor, [[0, 0], [1, 1], [1, 1], [0, 0]]], (1, rows, columns, channels))
        down, across = layer.stride
        tensor = graph.apply(
            "CONV_2D",
            [tensor, weight, bias],
            (1, (rows - weight.shape[1]) // down + 1, (columns - weight.shape[2]) // across + 1, len(weight)),
            padding=1,  # This stands for none.
            strideH=down,
            strideW=across,
            dilationHFactor=1,
            dilationWFactor=1,
            fusedActivationFunction=int(layer is not last),
        )
    return graph.pack(tensor)


def main() -> None:
    """Draw the examples, fit the model and store it."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    for name in ("closed", "photos", "videos"):
        parser.add_argument(f"--{name}", nargs="+", type=Path, required=True)
    parser.add_argument("--examples", type=int, default=27_000, help="default: %(default)s")
    parser.add_argument("--epochs", type=int, default=6, help="default: %(default)s")
    add_source_option(parser)
    given = parser.parse_args()
    cv2.setNumThreads(1)

    landmarker = Landmarker(landmarker_file("bench.fitting.lips"), blendshapes=False)
    photos = _read_portraits(map(_read_photo, given.closed), landmarker, is_closed=True)
    photos += _read_portraits(map(_read_photo, given.photos), landmarker)
    frames = _read_portraits(_read_every_second_frame(given.videos), landmarker)
    packed = pack(fit(draw_examples(photos, frames, given.examples, seed=0), given.epochs))
    files = [*given.closed, *given.photos, *given.videos]
    store_version("lips", lambda path: path.write_bytes(packed), files, given.sources, ["face_landmarker"])


if __name__ == "__main__":
    main()
