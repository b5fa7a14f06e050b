"""Support for the lip-sync trainer LatentSync.

Its loaders read a text file with the path of one MP4 per line, and draw 16 frames and their audio from a random place in
a video. They look for no face: a fixed mask hides the mouth, so each frame must already be *aligned* as the trainer's
own preprocessing and inference do it. That puts both eyebrows and the nose at fixed places on a canvas, which is then
squeezed into a square.

The loaders resize every video to the configured resolution. So the export configures the size of its smallest clips.
"""

from collections.abc import Collection, Iterable, Iterator
from pathlib import Path

import numpy as np

from faceloom.exports.relocate_script import escape_interpolations, quote
from faceloom.exports.targets.contents import README, TRAIN_YAML, ExportContents
from faceloom.exports.targets.face_crop import FaceCrop
from faceloom.exports.targets.loader import Loader
from faceloom.exports.targets.readme import describe_disk, describe_run, format_code_block
from faceloom.exports.targets.rows import Fault, Row
from faceloom.exports.targets.target import Target
from faceloom.exports.targets.trainer import TextList, TrainerAdapter
from faceloom.landmarks.topology import BROWS, NOSE_BRIDGE, NOSE_SIDES
from faceloom.record_types import Size

_CANVAS = 75, 100
"""The width and height of the canvas."""
_ANCHORS = np.array([17 + 20j, 58 + 20j, 37.5 + 40j])
"""The places of the eyebrows and the nose on the canvas, as x + iy."""
_ANCHOR_LANDMARKS = BROWS[:5], BROWS[5:], (*NOSE_BRIDGE[-2:], *NOSE_SIDES)
"""The landmarks whose mean goes to each anchor. The trainer averages InsightFace's points at these places."""
_MIN_FRAMES = 50
"""The shortest video that every configuration reads. The U-Net needs 48 frames, and the longest SyncNet 50."""
_LISTING = "train.txt"
_SYNCNET_YAML = "syncnet.yaml"
_SYNCNET_BATCH_SIZE = 256
"""The trainer's own batch size. It drops an incomplete batch, and crashes if that leaves none."""
_MEL_CACHE = "cache/mel"
_EMBEDDING_CACHE = "cache/embeds"
_SKIPS_EFFECT = "draws another video, and hangs if no video is valid"


def _fit_alignment(points: np.ndarray, size: Size) -> np.ndarray:
    """Return the transforms ``[T, 2, 3]`` that align the landmarks ``[T, 478, 2]``."""
    centres = np.stack([points[:, list(group)].mean(axis=1) @ (1, 1j) for group in _ANCHOR_LANDMARKS], axis=1)
    source = centres - centres.mean(axis=1, keepdims=True)
    target = _ANCHORS - _ANCHORS.mean()

    # A complex factor rotates and scales. As in the trainer, the scale matches the spread of the points, which differs
    # from the least-squares scale if the head is turned.
    factor = np.exp(1j * np.angle(source.conj() @ target)) * np.linalg.norm(target) / np.linalg.norm(source, axis=1)
    columns = np.stack([factor, 1j * factor, _ANCHORS.mean() - factor * centres.mean(axis=1)], axis=1)
    return np.asarray(np.stack([columns.real, columns.imag], axis=1) * np.divide(size, _CANVAS)[:, None])


def _read_rows(_: Path, lines: Iterable[str]) -> Iterator[Row]:
    """Yield a row for each line of a list. A relative path starts in the current folder, as it does for the trainer."""
    path_by_name: dict[str, Path] = {}
    for number, line in enumerate(lines, 1):
        if not line.strip():
            yield Row(f"row {number}", None, (Fault("is an empty line", _SKIPS_EFFECT, "delete the line"),))
            continue
        path = Path(line.rstrip()).absolute()
        faults = []
        if (namesake := path_by_name.setdefault(path.name, path)) != path:
            faults.append(
                Fault(f"has the same file name as {namesake}", "caches one audio for both", "rename one of them")
            )
        yield Row(f"row {number}", {"video": str(path)}, tuple(faults))


class _LatentSyncAdapter(TrainerAdapter):
    """The hooks for LatentSync."""

    text_list = TextList(lambda out, target, clip_id: (out / target.file("video", clip_id)).as_posix(), _read_rows)

    def advise(self, target: Target, out: Path, sizes: Collection[Size]) -> Iterator[str]:
        """Yield a note that names the configured resolution, and the reason for it."""
        sides = sorted({width for width, _ in sizes})
        if len(sides) > 1:
            yield (
                f"{TRAIN_YAML} trains at {sides[0]} px, because some faces are too small for {sides[-1]} px; to train "
                f"on only the larger ones, see {out / README}"
            )
        elif sides:
            yield f"{TRAIN_YAML} trains at {sides[0]} px"


def _choose_resolution(export: ExportContents) -> int:
    """Return the resolution to train at, which upscales no clip."""
    return min(width for width, _ in export.sizes)


def _quote_path(path: Path) -> str:
    """Return a path as a string of YAML that OmegaConf reads as plain text."""
    return quote(escape_interpolations(str(path)))


def _compose_configurations(export: ExportContents) -> dict[str, str]:
    """Return the settings that are merged into the trainer's own configurations, by file name."""
    shared_data = (
        f"data:\n  train_fileslist: {_quote_path(export.out / _LISTING)}\n"
        f"  audio_mel_cache_dir: {_quote_path(export.out / _MEL_CACHE)}\n"
    )
    unet = (
        f"{shared_data}  audio_embeds_cache_dir: {_quote_path(export.out / _EMBEDDING_CACHE)}\n"
        f"  resolution: {_choose_resolution(export)}\n"
        f"ckpt:\n  save_ckpt_steps: {export.save_steps}\n"
        f"run:\n  max_train_steps: {export.steps}\n"
    )

    # Without a validation list, the trainer stops at start-up instead of validating on its training data.
    validation = _quote_path(export.out / export.validation) if export.validation else '""'
    syncnet = (
        f'{shared_data}  val_fileslist: {validation}\n  val_data_dir: ""\n'
        f"  batch_size: {max(1, min(export.samples, _SYNCNET_BATCH_SIZE))}\n"
    )
    return {TRAIN_YAML: unet, _SYNCNET_YAML: syncnet}


def _format_commands(script: str, option: str, base: str, changes: str) -> str:
    """Return the commands that merge the export's settings into one of the trainer's configurations, and train."""
    merge = "import sys; from omegaconf import OmegaConf as C; C.save(C.merge(*map(C.load, sys.argv[2:])), sys.argv[1])"
    return format_code_block(
        f'python -c "{merge}" my_{script}.yaml configs/{base}.yaml {changes}',
        f"torchrun --nproc_per_node=1 -m scripts.train_{script} {option} my_{script}.yaml",
    )


def _compose_guide(export: ExportContents) -> str:
    """Return the README's training instructions."""
    resolution = _choose_resolution(export)
    version, suffix, stage1_gb, stage2_gb = ("1.6", "_512", 30, 55) if resolution == 512 else ("1.5", "", 23, 30)
    larger_clips_note = (
        "Some faces are too small for 512 px. To train at 512 px on the others, export them with "
        "`faceloom export-clips BUILD --for latentsync --size 512x512"
        f"{' --hold-out-people FRACTION' * bool(export.validation)} --out NEW`.\n"
    ) * (len(export.sizes) > 1)
    syncnet_instructions = (
        "To train a SyncNet of your own, and validate it on the people who were held out, run:"
        + _format_commands("syncnet", "--config_path", "syncnet/syncnet_16_pixel_attn", f"$EXPORT/{_SYNCNET_YAML}")
        + "`data.batch_size` fits the export on one GPU. On several, each needs at least that many training clips.\n"
        + "The run has no practical end, so stop it when the validation loss no longer falls.\n\n"
        if export.validation
        else "Training a SyncNet of your own needs a validation list; export with `--hold-out-people` to get one.\n\n"
    )
    memory_note = (
        f"According to the trainer's authors, stage 1 needs {stage1_gb} GB and stage 2 needs {stage2_gb} GB."
        + " With `stage2_efficient.yaml`, it needs 20 GB." * (resolution == 256)
    )
    resume_note = (
        "To resume, set `ckpt.resume_ckpt_path` in `my_unet.yaml` to a checkpoint under `debug/unet`.\n"
        "`run.max_train_steps` includes the steps that a checkpoint has already taken. So if the log says "
        "`resume from global_step: N` for the released weights, add N to it."
    )
    return (
        f"The clips are configured for {resolution} px.\n{larger_clips_note}"
        "In a checkout of https://github.com/bytedance/LatentSync (tried at commit a229c39), install a setuptools "
        "with `pkg_resources`, which the trainer's librosa imports, and download the weights for that resolution:"
        + format_code_block(
            "pip install setuptools==80.9.0",
            f"huggingface-cli download ByteDance/LatentSync-{version} latentsync_unet.pt stable_syncnet.pt "
            "whisper/tiny.pt --local-dir checkpoints",
        )
        + "Then fine-tune them with stage 2:"
        + _format_commands("unet", "--unet_config_path", f"unet/stage2{suffix}", "PRINTED")
        + f"For stage 1, use `stage1{suffix}.yaml` instead.\n"
        + "Skip the trainer's data processing pipeline, because the clips are already aligned and in sync.\n"
        + "The trainer caches audio features in `cache/`, so this folder must be writable.\n\n"
        + syncnet_instructions
        + describe_run(export, memory_note, {}, resume_note)
        + describe_disk(export, None)
    )


TARGETS = {
    "latentsync": Target(
        loader=Loader(
            on_broken_row=_SKIPS_EFFECT,
            on_short_video=_SKIPS_EFFECT,
            short_sound="never uses its last frames",
            on_missing_audio=_SKIPS_EFFECT,
            on_unaligned_face="masks the wrong part of the face",
            videos=frozenset({".mp4"}),
            lists=(".txt",),
            decord=True,
            draws_windows=True,
            trainer=_LatentSyncAdapter(),
        ),
        fps=25,
        folder="clips",
        columns={"video": "video"},
        listing=_LISTING,
        arguments=f"{{out}}/{TRAIN_YAML}",
        sizes={"512p": ((512, 512),), "256p": ((256, 256),)},
        takes_samples=False,
        face_crop=FaceCrop(0.95, _fit_alignment),
        track=(16_000, 1),
        remainder=None,
        min_frames=_MIN_FRAMES,
        typical_frames=_MIN_FRAMES,
        min_take=_MIN_FRAMES,
        exact_sync=True,
        recipe=_compose_configurations,
        caches=(_MEL_CACHE, _EMBEDDING_CACHE),
        guide=_compose_guide,
    )
}
"""This trainer's target, keyed by the name that ``--for`` accepts."""
