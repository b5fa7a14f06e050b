"""The data for training: datasets that fit the configuration, as endless prepared batches or, if held out, by number."""

import contextlib
import dataclasses
import functools
import queue
import threading
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from types import TracebackType
from typing import Any

import numpy as np
import torch

from faceloom.errors import UserError
from faceloom.host._commands import quote_path
from faceloom.landmarks.backend import Backend, BackendName, load_backend
from faceloom.shards._reading.files import load_records
from faceloom.shards._reading.skipped import SkippedSamples
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.layers import LayerRecord, layer_record_path
from faceloom.shards.loader import Loader, _list_nonempty_datasets
from faceloom.shards.plan import DatasetShape, Plan
from faceloom.shards.reader import ShardedDataset
from faceloom.shards.schema import FLOW_LAYER, HEIGHT, LATENT_FRAMES, TOKENS_LAYER, WIDTH
from faceloom.shards.video import decode_video
from faceloom.storage.location import AnyPath, location
from faceloom.training._stand_ins.preview.model import SHAPE
from faceloom.training._stand_ins.preview.samples import resolve_render_config
from faceloom.training._stand_ins.reordering import reorder_frames
from faceloom.training._stand_ins.shrunk import PrepareBatchFn, cache_shrunk_batches
from faceloom.training.batches._views import ViewPreparer
from faceloom.training.batches.loss_weight import InertWatch
from faceloom.training.batches.opening import open_datasets
from faceloom.training.batches.prepared import Prepared, Preparer, Recipe, needed_fields
from faceloom.training.batches.randomness import Chances, Shapes, choose, draw, draw_held_out
from faceloom.training.config import CodecConfig, Layout, ReferenceConfig, RenderConfig
from faceloom.training.encoding.codec import load_codec
from faceloom.training.encoding.drawings import _get_reference_frame, _list_landmark_fields
from faceloom.training.encoding.latents import CHANNELS
from faceloom.training.encoding.vae import fetch_vae
from faceloom.training.networks.guider import latent_scale

_AHEAD = 2


class TrainingData:
    """One or more datasets to train on, mixed in proportion to their sizes. A run gives what was ``left_out`` at its start.

    Raises :class:`UserError` that names both sides and the remedy if a dataset or its layer is missing or unfinished, if it
    was made with another codec, layout or face encoder than ``recipe`` names, or if the datasets differ from each other.
    """

    def __init__(self, roots: Sequence[AnyPath], recipe: Recipe, left_out: SkippedSamples | None = None) -> None:
        _check_shrink(recipe)
        made = [_read_layer_origin(location(root), recipe) for root in roots]
        _check_datasets_mixable(roots, made)
        recipe = _apply_layer_layout(recipe, made[0])
        self.recipe = recipe
        """The given recipe, with the layout of the layer."""
        self.datasets = open_datasets(roots, needed_fields(recipe, made[0].backend), recipe.data, left_out)
        shapes = [DatasetShape(each.digest, each.shard_sizes, len(each)) for each in self.datasets if len(each)]
        if len(shapes) < len(roots):
            empty = next(str(root) for root, each in zip(roots, self.datasets, strict=True) if not len(each))
            raise UserError(f"{empty} holds no samples to train on; curate more footage, or leave this dataset out")
        self.plan = Plan(shapes, recipe.seed, fixed_windows=False)
        """The order of the samples. Resuming needs its digest and seed (:func:`faceloom.shards.loader.resume`)."""
        self.drawings = {"backend": made[0].backend, **made[0].landmarks.model_dump(mode="json")}
        """How the landmarks were drawn: the ``backend``, and the ``mode`` and ``style`` of a :class:`RenderConfig`."""
        self._preparer = _preparer(recipe, made[0])
        shapes_of_noise = _shapes(_list_nonempty_datasets(self.datasets)[0], recipe)
        self._shapes = replace(shapes_of_noise, latents=SHAPE) if recipe.data._is_for_preview else shapes_of_noise

    def __len__(self) -> int:
        """The number of samples."""
        return sum(map(len, self.datasets))

    @property
    def sample_grid(self) -> tuple[int, int]:
        """(h, w) of the latents."""
        return self.recipe.data.grid

    def batches(self, micro_batch: int, rank: int, world: int, consumed: int) -> "Batches":
        """The batches of ``rank``, with ``micro_batch`` samples each, after the ``consumed`` positions that ranks have read.

        All ranks together take ``world * micro_batch`` consecutive positions at a time. If ``torch.distributed`` is
        initialised, this is a collective call, in which the ranks check that they follow the same plan.
        """
        data = self.recipe.data
        loader = Loader(
            self.datasets,
            self.plan,
            micro_batch * world,
            rank=rank,
            world=world,
            consumed=consumed,
            threads=data.threads,
            prefetch_mib=data.prefetch_mib,
            max_damaged_share=data.max_damaged_share,
        )
        return Batches(loader, self._prepare, InertWatch(self.recipe.weight) if rank == 0 else None)

    def _prepare(self, raw: dict[str, Any]) -> Prepared:
        recipe = self.recipe
        chances = Chances(recipe.face_dropout, recipe.landmark_dropout, recipe.reference.dropout)
        positions = raw["__position__"].tolist()
        batch = self._preparer(raw, draw(recipe.seed, positions, self._shapes, chances))
        return (
            reorder_frames(batch, functools.partial(choose, recipe.seed), positions) if recipe.data.reorder else batch
        )


class Batches:
    """An endless iterator over prepared batches, which a thread prepares in advance. Use it with ``with``, or close it.

    An error while reading or preparing a batch is raised when that batch is due, and again by every later call.
    After a takedown, the waiting batches are prepared again.
    """

    def __init__(self, loader: Loader, prepare: Callable[[dict[str, Any]], Prepared], watch: InertWatch | None) -> None:
        self._loader = loader
        self._prepare = prepare
        self._watch = watch
        self._failure: BaseException | None = None
        self._consumed = loader._consumed
        self._start()

    def __iter__(self) -> Iterator[Prepared]:
        return self

    def __next__(self) -> Prepared:
        if self._closing.is_set():
            raise RuntimeError("these batches are closed")
        if self._failure is not None:
            raise self._failure
        while not isinstance(ready := self._ready.get(), BaseException):
            if self._gaps == self._loader._poll_gaps():
                self._consumed += self._loader._global_batch
                return ready
            self._stop()
            if self._error is not None:  # it may have closed the loader
                self._closing.clear()
                ready = self._error
                break
            self._loader._rewind(self._consumed)
            self._start()
        self._failure = ready
        raise ready

    @property
    def replaced(self) -> int:
        """Number of damaged samples that were replaced, including those in batches that are still to come."""
        return self._loader.replaced

    def close(self) -> None:
        """End the threads, and discard the batches that were prepared in advance."""
        self._stop()
        self._loader.close()

    def _start(self) -> None:
        self._gaps = self._loader._gaps
        self._error: BaseException | None = None
        self._ready: queue.Queue[Prepared | BaseException] = queue.Queue(maxsize=_AHEAD)
        self._closing = threading.Event()
        self._thread = threading.Thread(target=self._prefetch_loop, name="prepare-batches", daemon=True)
        self._thread.start()

    def _stop(self) -> None:
        self._closing.set()
        while self._thread.is_alive():
            with contextlib.suppress(queue.Empty):  # makes room for a waiting thread, which then sees that it must end
                self._ready.get_nowait()
            self._thread.join(timeout=0.01)

    def __enter__(self) -> "Batches":
        return self

    def __exit__(self, *_: type[BaseException] | BaseException | TracebackType | None) -> None:
        self.close()

    def _prefetch_loop(self) -> None:
        try:
            for raw in self._loader:
                batch = self._prepare(raw)
                if self._watch:
                    self._watch.see(len(batch), batch.above_1)
                self._ready.put(batch.pinned() if torch.cuda.is_available() else batch)
                if self._closing.is_set():
                    return
        except BaseException as error:
            self._error = error
            self._ready.put(error)


class HeldOut:
    """A held-out dataset, read by sample number: for losses and videos that can be compared within and between runs.

    Nothing is dropped, and the reference is the stored frame without noise, whatever ``recipe`` says for training.
    Another sample stands in for one that was taken down.
    Raises :class:`UserError` as :class:`TrainingData` does.
    """

    def __init__(self, root: AnyPath, recipe: Recipe, left_out: SkippedSamples | None = None) -> None:
        root = location(root)
        _check_shrink(recipe)
        origin = _read_layer_origin(root, recipe)
        recipe = _apply_layer_layout(recipe, origin)
        self.recipe = replace(recipe, reference=ReferenceConfig(), face_dropout=0.0, landmark_dropout=0.0)
        self._fields = needed_fields(self.recipe, origin.backend)
        fields = dict.fromkeys([*self._fields, *_list_landmark_fields(origin.backend), "video.mp4"])
        (self._dataset,) = open_datasets([root], tuple(fields), recipe.data, left_out)
        if not len(self._dataset):
            raise UserError(f"{root} holds no samples to validate on; curate more footage, or leave this dataset out")
        self._preparer = _preparer(self.recipe, origin)
        self._origin = origin
        self._shapes = _shapes(_list_nonempty_datasets([self._dataset])[0], self.recipe)

    def __len__(self) -> int:
        """The number of samples."""
        return len(self._dataset)

    def prepared(self, numbers: Sequence[int], timestep: int) -> Prepared:
        """These samples, with noise that depends on clip and ``timestep`` and is the same in every run with the same seed."""
        samples = [self._dataset._read_with_fallback(number, self._read) for number in numbers]
        raw: dict[str, Any] = {name: [each[name] for each in samples] for name in ("__key__", *self._fields)}
        raw |= {name: torch.stack(raw[name]) for name in self._fields if name in self._dataset.arrays}
        draws = draw_held_out(self.recipe.seed, raw["__key__"], timestep, self._shapes)
        return self._preparer(raw, draws)

    def frames(self, number: int) -> np.ndarray:
        """The pictures that a sample's latents were encoded from, uint8 [49, 480, 720, 3] RGB."""
        frames = decode_video(self._dataset.read_file(number, "video.mp4"))
        if self.recipe.data.layout == "ref1+48":
            frames[0] = frames[self._reference_frame(number)]
        return frames

    def reference(self, number: int) -> np.ndarray:
        """The reference frame of a sample, uint8 [480, 720, 3] RGB."""
        frames = decode_video(self._dataset.read_file(number, "video.mp4"))
        return np.asarray(frames[self._reference_frame(number)])

    def _reference_frame(self, number: int) -> int:
        return _get_reference_frame(self._dataset.read_file(number, "meta.json"), self._origin.landmarks)

    def _read_landmarks(self, number: int) -> dict[str, Any]:
        """The fields that a sample's drawings are made from."""
        read = functools.partial(self._read, fields=_list_landmark_fields(self._origin.backend))
        sample = self._dataset._read_with_fallback(number, read)
        return {name: value.numpy() if torch.is_tensor(value) else value for name, value in sample.items()}

    def _read(self, number: int, fields: Sequence[str] = ()) -> dict[str, Any]:
        sample: dict[str, Any] = {"__key__": self._dataset.key(number)}
        for field in fields or self._fields:
            if field in self._dataset.arrays:
                dtype, shape = self._dataset.arrays[field]
                sample[field] = torch.empty(shape, dtype=dtype)
                self._dataset.read_into(number, field, sample[field])
            else:
                sample[field] = self._dataset.read_file(number, field)
        return sample


@dataclass(frozen=True)
class _LayerOrigin:
    """How the landmarks of a dataset's layer were drawn."""

    backend: BackendName
    landmarks: RenderConfig
    layout: Layout
    codec: dict[str, Any] = dataclasses.field(compare=False)

    def __str__(self) -> str:
        return f"{self.backend}, {self.landmarks.mode}, {self.landmarks.style}, {self.layout}"


def _check_datasets_mixable(roots: Sequence[AnyPath], made: Sequence[_LayerOrigin]) -> None:
    for root, other in zip(roots, made, strict=True):
        if other != made[0]:
            raise UserError(
                f"{roots[0]} and {root} cannot be mixed, because their landmarks were drawn differently: "
                f"{made[0]} and {other}"
            )


def _read_layer_origin(root: Path, recipe: Recipe, *, weights: bool = True) -> _LayerOrigin:
    """Read the records of a dataset. Raises :class:`UserError` unless its layer and face tokens match ``recipe``.

    Comparing the codec's ``weights`` may download them.
    """
    base, layers, _ = load_records(str(root), [recipe.data.layer])  # the reader knows whether the layer may lag
    layer = layers[recipe.data.layer]
    if not {"layout", "codec_fingerprint"} <= layer.config.keys():
        raise UserError(
            f"layer {layer.layer!r} of {root} does not say how it was made; encode it again as another layer"
        )
    _check_codec(root, layer, recipe.codec)
    if weights:
        _check_codec_weights(root, layer, recipe.codec)
    layout = layer.config["layout"]
    if "layout" in recipe.data.model_fields_set and layout != recipe.data.layout:
        raise UserError(
            f"layer {layer.layer!r} of {root} has the layout {layout}, but data.layout is {recipe.data.layout}; set it to "
            f"{layout}, or encode another layer with --set layout={recipe.data.layout} and name it in data.layer"
        )
    render = RenderConfig.model_validate(layer.config["landmarks"])
    if recipe.data._is_for_preview:
        render = resolve_render_config(root, layer.layer, render, layout)
    else:
        _check_flow_and_tokens(root, base, recipe.data.face_tokens, recipe.weight.variant != "landmarks")
    return _LayerOrigin(
        backend=base.config.get("landmarks", {}).get("backend", "mediapipe"),
        landmarks=render,
        layout=layout,
        codec=layer.config["codec"],
    )


def _check_flow_and_tokens(root: Path, base: DatasetRecord, wanted: str, needs_flow: bool) -> None:
    """Raise :class:`UserError` unless the dataset has flow and the ``wanted`` tokens. It names one command for both."""

    def added(layer: str) -> bool:
        return layer_record_path(root, layer).exists()

    no_flow = needs_flow and base.config.get("flow", {}).get("model") == "none" and not added(FLOW_LAYER)
    encoder = base.config.get("face", {}).get("encoder")
    if encoder != wanted and added(TOKENS_LAYER):
        encoder = "siglip"
    command = f"faceloom add {quote_path(root)} {FLOW_LAYER}" if no_flow else f"faceloom add {quote_path(root)}"
    if encoder != wanted:
        remedy = f"run: {command} {TOKENS_LAYER}" if wanted == "siglip" else f"curate with face.encoder={wanted}"
        if encoder not in ("siglip", "patches"):
            raise UserError(f"{root} has no face tokens, but data.face_tokens is {wanted}; {remedy}")
        raise UserError(
            f"the face tokens of {root} come from {encoder}, but data.face_tokens is {wanted}; "
            f"set data.face_tokens={encoder}, or {remedy}"
        )
    if no_flow:
        raise UserError(f"{root} has no optical flow, which weights the loss; run: {command}")


def _check_codec(root: Path, layer: LayerRecord, codec: CodecConfig) -> None:
    made = layer.config["codec"]
    if made["codec"] != codec.codec:
        raise UserError(
            f"layer {layer.layer!r} of {root} was encoded with the codec {made['codec']}, but codec.codec is {codec.codec}; "
            f"set codec.codec={made['codec']}, or encode another layer with --set codec.codec={codec.codec} and name it in "
            "data.layer"
        )


def _check_codec_weights(root: Path, layer: LayerRecord, codec: CodecConfig) -> None:
    made = layer.config["codec"]
    fetch_vae(codec)
    # The weights may lie elsewhere than when the layer was encoded. All other options are the layer's. Those that it does not
    # record had their defaults.
    as_made = CodecConfig.model_validate({**made, "vae_model": codec.vae_model, "device": "cpu"})
    fingerprint = _fingerprint(as_made)
    if fingerprint != layer.config["codec_fingerprint"]:
        raise UserError(
            f"layer {layer.layer!r} of {root} was encoded with other weights (fingerprint "
            f"{layer.config['codec_fingerprint'][:12]}, from {made.get('vae_model')}) than those of codec.vae_model "
            f"{codec.vae_model} ({fingerprint[:12]}); use the same weights, or encode another layer"
        )


@functools.cache
def _fingerprint(codec: CodecConfig) -> str:
    """Fingerprint of a codec. Cached, because loading the codec takes seconds, and each stage asks for each dataset."""
    return load_codec(codec).fingerprint


def _check_shrink(recipe: Recipe) -> None:
    if recipe.data.shrink > 1 and recipe.codec.codec != "pixels":
        raise UserError(
            f"data.shrink is {recipe.data.shrink}, but latents of the codec {recipe.codec.codec} cannot be shrunk; set it to "
            "1, or use codec.codec=pixels"
        )


def _apply_layer_layout(recipe: Recipe, origin: _LayerOrigin) -> Recipe:
    """``recipe`` with the layout of the layer. Raises :class:`UserError` if its reference frame is not in that layout."""
    if origin.landmarks._starts_at_reference:
        if recipe.reference.frame == "random_in_clip":
            raise UserError(
                f"the landmarks of layer {recipe.data.layer!r} start at the reference, because its mode is "
                f"{origin.landmarks.mode}, but reference.frame is random_in_clip; leave reference.frame out"
            )
        if recipe.reference.noise:  # reference.jpg is another frame
            recipe = replace(recipe, reference=recipe.reference.model_copy(update={"frame": "first"}))
    elif origin.layout == "ref1+48" and recipe.reference.frame != "stored":
        raise UserError(
            f"layer {recipe.data.layer!r} has the stored reference in frame 0, because its layout is ref1+48, but "
            f"reference.frame is {recipe.reference.frame}; set reference.frame=stored, or encode another layer with --set "
            "layout=contiguous49 and name it in data.layer"
        )
    return replace(recipe, data=recipe.data.model_copy(update={"layout": origin.layout}))


def _preparer(recipe: Recipe, origin: _LayerOrigin) -> PrepareBatchFn:
    backend: Backend | None = None
    if recipe.landmarks == "rendered":
        backend = load_backend(origin.backend, "landmarks: rendered, in a stage")
    kind = ViewPreparer if recipe.data._is_for_preview else Preparer
    preparer = kind(recipe, latent_scale(recipe.codec), origin.landmarks, backend)
    return cache_shrunk_batches(preparer, recipe) if recipe.data.keep_shrunk else preparer


def _shapes(dataset: ShardedDataset, recipe: Recipe) -> Shapes:
    channels = dataset.arrays[f"{recipe.data.layer}/video_moments.safetensors"][1][0]
    return Shapes(
        latents=(LATENT_FRAMES, CHANNELS, *recipe.data.grid),
        posterior=channels > CHANNELS,
        pixels=(HEIGHT, WIDTH) if recipe.reference.noise else None,
    )
