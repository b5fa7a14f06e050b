"""Support for the lip-sync trainer MuseTalk.

Its loader reads ``dataset/HDTF/train.txt``, whose lines name files in ``dataset/HDTF/meta``. Both paths are fixed, so the
export is linked to that place. Each such *meta file* names a video and its WAV file, and has the face's box and 68
landmarks for every frame. The loader crops each frame to its box, and resizes that to 256×256.

A clip follows the face without rotating it, and scales it to a size that both training stages accept.
"""

import json
from collections.abc import Collection, Iterable, Iterator
from pathlib import Path

import numpy as np

from faceloom.exports.targets.contents import ExportContents
from faceloom.exports.targets.face_crop import FaceCrop
from faceloom.exports.targets.loader import AT_START, ON_ROW, Loader
from faceloom.exports.targets.readme import describe_disk, describe_run, format_code_block
from faceloom.exports.targets.rows import Fault, Row
from faceloom.exports.targets.target import Target
from faceloom.exports.targets.trainer import TextList, TrainerAdapter
from faceloom.landmarks.topology import IBUG_68
from faceloom.record_types import Size

_ROOT = "dataset/HDTF"
"""Where the trainer looks for its data, within its checkout."""
_MIN_FRAMES = 160
"""The shortest video that stage 2 reads."""
_MAX_FRAMES = 700
"""The longest video that is read correctly. For a window that starts later, the loader drops 4 s of the audio for Whisper,
and then takes SyncNet's audio from 4 s too early.
"""
_MIN_FACE_WIDTH_PX = 200
"""The narrowest face that stage 2 reads. It tests only the first frame."""
_FACE_SIZE_PX = 216, 320
"""The face's box is scaled to fit into this width and height. That leaves room for the margin of up to 20 px that stage 2
adds below the chin.
"""
_BOX_CENTRE_LANDMARK = 29
"""The landmark on the bridge of the nose that is halfway between the top and the bottom of the face's box."""
_SKIPS_EFFECT = "draws another video, and stops if 200 in a row fail"
_BATCHES_PER_STEP = 8
"""The number of batches whose gradients stage 2 accumulates for one optimizer step."""
_UNET = "musetalkV15"
"""The folder of MuseTalk 1.5, which the trainer's inference uses. Its training configurations name that of 1.0."""
_START_WEIGHTS = f"models/{_UNET}/pytorch_model.bin"
"""The file from which stage 2 starts. Its name is fixed, and differs from that of the released weights."""
_DOWNLOADS = (
    f"TMElyralab/MuseTalk {_UNET}/musetalk.json {_UNET}/unet.pth --local-dir models",
    "stabilityai/sd-vae-ft-mse config.json diffusion_pytorch_model.bin --local-dir models/sd-vae",
    "openai/whisper-tiny config.json pytorch_model.bin preprocessor_config.json --local-dir models/whisper",
    "ByteDance/LatentSync latentsync_syncnet.pt --local-dir models/syncnet",
)
"""The arguments that download the models for training: the U-Net, the VAE, Whisper and SyncNet."""


def _compute_boxes(landmarks: np.ndarray) -> np.ndarray:
    """Return the boxes ``[T, 4]`` (x0, y0, x1, y1) that the trainer's inference crops, given landmarks ``[T, 68, 2]``."""
    x, y = np.moveaxis(landmarks, -1, 0)
    bottom = y.max(axis=1)
    return np.stack([x.min(axis=1), 2 * y[:, _BOX_CENTRE_LANDMARK] - bottom, x.max(axis=1), bottom], axis=1)


def _fit_crop(points: np.ndarray, size: Size) -> np.ndarray:
    """Return the transforms ``[T, 2, 3]`` that centre and scale the face with the landmarks ``[T, 478, 2]``."""
    boxes = _compute_boxes(points[:, list(IBUG_68)])
    scales = (_FACE_SIZE_PX / (boxes[:, 2:] - boxes[:, :2])).min(axis=1)
    shifts = np.divide(size, 2) - scales[:, None] * (boxes[:, :2] + boxes[:, 2:]) / 2
    return np.concatenate([scales[:, None, None] * np.eye(2), shifts[..., None]], axis=2)


def _encode_meta(points: np.ndarray, size: Size, video: str, sound: str) -> bytes:
    """Return a clip's meta file, given its landmarks ``[T, 478, 2]`` and the paths of its files within the export."""
    landmarks = points[:, list(IBUG_68)].round()
    boxes = _compute_boxes(landmarks)

    # Widen the box of a face that is narrow, as in profile, or else the trainer would skip the whole clip.
    widths = np.maximum(boxes[:, 2] - boxes[:, 0], _MIN_FACE_WIDTH_PX)
    boxes[:, 0] = np.clip((boxes[:, 0] + boxes[:, 2] - widths) // 2, 0, size[0] - widths)
    boxes[:, 2] = boxes[:, 0] + widths
    meta = {
        "mp4_path": f"{_ROOT}/{video}",
        "wav_path": f"{_ROOT}/{sound}",
        "frames": len(points),
        "face_list": boxes.clip(0, size * 2).astype(int).tolist(),
        "landmark_list": landmarks.astype(int).tolist(),
    }
    return json.dumps(meta, separators=(",", ":")).encode()


def _read_rows(path: Path, lines: Iterable[str]) -> Iterator[Row]:
    """Yield a row for each line of a list but the first, with the files that its meta file names."""
    folder = path.absolute().parent

    def locate(cell: object) -> object:
        """Resolve a path as the trainer would if the list's folder were in its place."""
        if not isinstance(cell, str):
            return cell
        return str(
            folder / Path(cell).relative_to(_ROOT) if Path(cell).is_relative_to(_ROOT) else Path(cell).absolute()
        )

    for number, line in enumerate(lines, 1):
        name = f"row {number}"
        if number == 1:
            if line.strip().endswith(".json"):
                yield Row(name, None, (Fault("names a file", "skips it as a header", "add a header line above it"),))
        elif not line.strip():
            yield Row(name, None, (Fault("is an empty line", AT_START, "delete the line"),))
        else:
            meta_path = folder / "meta" / line.split()[0]
            try:
                meta = json.loads(meta_path.read_bytes())
                cells = {column: locate(meta[column]) for column in ("mp4_path", "wav_path")}
            except (OSError, ValueError) as error:
                fault = Fault(f"{meta_path} cannot be read ({error})", _SKIPS_EFFECT, "restore it or delete the line")
                yield Row(name, None, (fault,))
            except KeyError, TypeError:
                yield Row(name, None, (Fault(f"{meta_path} lacks mp4_path or wav_path", ON_ROW, "add them"),))
            else:
                yield Row(name, cells | {"meta": str(meta_path)})


class _MuseTalkAdapter(TrainerAdapter):
    """The hooks for MuseTalk."""

    text_list = TextList(
        lambda _, target, clip_id: target.file("meta", clip_id).removeprefix("meta/"), _read_rows, header="meta"
    )

    def advise(self, target: Target, out: Path, sizes: Collection[Size]) -> Iterator[str]:
        """Yield a note on where the trainer expects the export."""
        yield f"the trainer reads only {_ROOT} in its checkout, so make that a link to this folder"

    def check_meta(self, path: Path, num_frames: int) -> Iterator[Fault]:
        """Yield the faults in a meta file's boxes and landmarks, and in the length of its video."""
        if num_frames > _MAX_FRAMES:
            yield Fault(
                f"the video has {num_frames} frames",
                f"pairs those after the first {_MAX_FRAMES} with the wrong audio",
                "split it",
            )
        meta = json.loads(path.read_bytes())
        try:
            boxes = np.array(meta["face_list"], float)
            landmarks = np.array(meta["landmark_list"], float)
            is_valid = (meta["frames"], boxes.shape, landmarks.shape) == (
                num_frames,
                (num_frames, 4),
                (num_frames, 68, 2),
            )
        except KeyError, TypeError, ValueError:
            is_valid = False
        if not is_valid:
            problem = f"{path.name} does not have a box and 68 landmarks for each of the video's {num_frames} frames"
            yield Fault(problem, "skips it or stops", "correct frames, face_list and landmark_list")
            return

        # The trainer enlarges a box until it holds the landmarks.
        x = np.append(landmarks[0, :, 0], boxes[0, ::2])
        if (width := int(x.max()) - max(0, int(x.min()))) < _MIN_FACE_WIDTH_PX:
            problem = f"the face is {width} px wide, but needs {_MIN_FACE_WIDTH_PX}"
            yield Fault(problem, "skips it in stage 2, and below 150 px also in stage 1", "use a larger video")


def _compose_guide(export: ExportContents) -> str:
    """Return the README's training instructions."""
    merge = (
        "import sys; from omegaconf import OmegaConf as C; "
        "C.save(C.merge(C.load(sys.argv[2]), C.from_dotlist(sys.argv[3:])), sys.argv[1])"
    )

    # The trainer counts the run and its checkpoints in batches, but advances the learning rate only with each optimizer
    # step, and multiplies the warm-up by the number of batches in one. So a warm-up of 1 lasts eight optimizer steps.
    num_batches = export.steps * _BATCHES_PER_STEP
    changes = (
        f"unet_sub_folder={_UNET} data.train_bs=1 solver.max_train_steps={num_batches} solver.lr_warmup_steps=1 "
        f"checkpointing_steps={export.save_steps * _BATCHES_PER_STEP} total_limit={export.num_checkpoints}"
    )
    validation_note = (
        f"The trainer validates on its training data. It does not read `{export.validation}`, which lists the people "
        "who were held out for your own evaluation.\n\n"
    ) * bool(export.validation)
    memory_note = (
        "According to the trainer's authors, stage 2 needs 54 GB per GPU with `data.train_bs=1`, and 85 GB with 2. "
        "Stage 1 needs 74 GB, or 32 GB with `data.train_bs=8`.\n"
        "They divide the optimizer's state between several GPUs, so a single GPU needs more.\n"
        "To do the same, install DeepSpeed, set your GPUs in `configs/training/gpu.yaml`, and start `train.py` with "
        "`accelerate launch --config_file configs/training/gpu.yaml`."
    )
    length_text = (
        f"{export.steps} optimizer steps on one GPU, and saves a checkpoint every {export.save_steps} of them.\n"
        f"The trainer counts batches, of which each optimizer step has {_BATCHES_PER_STEP}"
    )
    resume_note = (
        "The trainer saves only the weights, in `exp_out`, so it cannot resume. To continue from a checkpoint, copy it "
        f"to `{_START_WEIGHTS}`."
    )
    return (
        "In a checkout of https://github.com/TMElyralab/MuseTalk (tried at commit 0a89dec), download the weights, and "
        "link this folder to the place where the trainer looks for data:"
        + format_code_block(
            *(f"huggingface-cli download {download}" for download in _DOWNLOADS),
            f"cp models/{_UNET}/unet.pth {_START_WEIGHTS}",
            "mkdir -p dataset",
            f"ln -sn PRINTED {_ROOT}",
        )
        + "Do not run the trainer's own download script: it upgrades `huggingface_hub`, after which MuseTalk no longer "
        "starts. If you have, run `pip install huggingface_hub==0.30.2`.\n"
        "Skip the trainer's preprocessing script, because this folder already has its results.\n"
        "In `musetalk/utils/audio_utils.py`, make `return input_path` the first line of `ensure_wav`. Otherwise the "
        "loader rewrites a copy of a WAV file whenever it reads it, and its other workers may read half of that.\n"
        "Then fine-tune MuseTalk 1.5 with stage 2:"
        + format_code_block(
            f'python -c "{merge}" my.yaml configs/training/stage2.yaml {changes}', "python train.py --config my.yaml"
        )
        + "`stage1.yaml` trains from scratch on the same files, which takes far more steps. Of the settings above, it "
        "needs only `unet_sub_folder`.\n\n"
        + validation_note
        + describe_run(export, memory_note, {}, resume_note, length_text)
        + describe_disk(export, None)
    )


TARGETS = {
    "musetalk": Target(
        loader=Loader(
            on_broken_row=_SKIPS_EFFECT,
            on_short_video="skips it in stage 2",
            short_sound="has no audio for its last frames",
            on_missing_audio=_SKIPS_EFFECT,
            videos=frozenset(),
            lists=(".txt",),
            same_numbers=True,
            decord=True,
            draws_windows=True,
            trainer=_MuseTalkAdapter(),
        ),
        fps=25,
        folder="clips",
        columns={"mp4_path": "video", "wav_path": "sound", "meta": "meta"},
        listing="train.txt",
        arguments="{out}",
        sizes={"384p": ((384, 384),)},
        takes_samples=False,
        face_crop=FaceCrop(2 / 3, _fit_crop, _encode_meta),
        track=(16_000, 1),
        remainder=None,
        min_frames=_MIN_FRAMES,
        max_frames=_MAX_FRAMES,
        typical_frames=_MIN_FRAMES,
        min_take=_MIN_FRAMES,
        exact_sync=True,
        cache_files=("sound/{}_16k.wav",),
        guide=_compose_guide,
    )
}
"""This trainer's target, keyed by the name that ``--for`` accepts."""
