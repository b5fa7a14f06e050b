"""Open datasets for training and validation, and check that they match the configuration.

:class:`TrainingData` gives an endless stream of batches, and :class:`HeldOut` gives validation samples by index.
Besides a layer of latents, most models need face tokens, and optical flow to weight the loss. A dataset has these two
from the start, or gets them later as layers.
"""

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
from faceloom.host.messages.commands import quote_path
from faceloom.landmarks.backend import Backend, load_backend
from faceloom.landmarks.config import BackendName
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.index import DamageError
from faceloom.shards.layers import LayerRecord, layer_record_path
from faceloom.shards.loader import Loader, list_nonempty_datasets
from faceloom.shards.plan import DatasetShape, Plan
from faceloom.shards.reader import ShardedDataset
from faceloom.shards.reading.files import load_records
from faceloom.shards.reading.skipped import SkippedSamples
from faceloom.shards.schema import FLOW_LAYER, HEIGHT, LATENT_FRAMES, TOKENS_LAYER, WIDTH
from faceloom.shards.video import decode_video
from faceloom.storage.location import AnyPath, location
from faceloom.training.batches.dataset_reader import open_datasets
from faceloom.training.batches.loss_weight import InertWatch
from faceloom.training.batches.prepared import PreparedBatch, Preparer, Recipe, needed_fields
from faceloom.training.batches.randomness import DropoutRates, NoiseShapes, choose, draw, draw_held_out
from faceloom.training.batches.views import ViewPreparer
from faceloom.training.config import CodecConfig, Layout, ReferenceConfig, RenderConfig
from faceloom.training.cpu_models.downsampling import PrepareBatchFn, cache_shrunk_batches
from faceloom.training.cpu_models.frame_order import reorder_frames
from faceloom.training.cpu_models.preview.model import SHAPE
from faceloom.training.cpu_models.preview.samples import resolve_render_config
from faceloom.training.encoding.codec import load_codec
from faceloom.training.encoding.drawings import get_reference_frame, list_landmark_fields
from faceloom.training.encoding.latents import CHANNELS
from faceloom.training.encoding.vae import fetch_vae
from faceloom.training.networks.guider import latent_scale

_NUM_PREFETCHED_BATCHES = 2


class TrainingData:
    """One or more datasets to train on, mixed in proportion to their sizes.

    Args:
        roots: The datasets' folders or URLs.
        left_out: The samples to skip, as a run stored them when it began. With None, the datasets' current lists apply.

    Raises:
        UserError: If a dataset is empty, if it or its layer of latents is missing or unfinished, if it was made with
            another codec, layout or face encoder than ``recipe`` names, or if the datasets' landmarks were drawn
            differently.
    """

    def __init__(self, roots: Sequence[AnyPath], recipe: Recipe, left_out: SkippedSamples | None = None) -> None:
        _check_shrink(recipe)
        origins = [read_layer_origin(location(root), recipe) for root in roots]
        check_datasets_mixable(roots, origins)
        recipe = apply_layer_layout(recipe, origins[0])
        self.recipe = recipe
        """The given recipe, adapted to the layout of the layer of latents."""
        self.datasets = open_datasets(roots, needed_fields(recipe, origins[0].backend), recipe.data, left_out)
        dataset_shapes = [
            DatasetShape(dataset.digest, dataset.shard_sizes, len(dataset)) for dataset in self.datasets if len(dataset)
        ]
        if len(dataset_shapes) < len(roots):
            empty_root = next(str(root) for root, dataset in zip(roots, self.datasets, strict=True) if not len(dataset))
            raise UserError(
                f"{empty_root} contains no samples to train on; add more footage, or do not pass this dataset"
            )

        # Without `fixed_windows`, the number of shards that are shuffled together is not fixed, which mixes small
        # shards better.
        self.plan = Plan(dataset_shapes, recipe.seed, fixed_windows=False)
        """The order of the samples. Resuming needs its digest and seed (:func:`faceloom.shards.loader.resume`)."""
        self.drawings = {"backend": origins[0].backend, **origins[0].landmarks.model_dump(mode="json")}
        """How the landmarks were drawn: the ``backend``, and the ``mode`` and ``style`` of a :class:`RenderConfig`."""
        self._preparer = _make_preparer(recipe, origins[0])

        # Read the shapes from a dataset that takedowns have not emptied. The preview's noise has the shape of its face
        # crops instead.
        noise_shapes = _get_noise_shapes(list_nonempty_datasets(self.datasets)[0], recipe)
        self._noise_shapes = replace(noise_shapes, latents=SHAPE) if recipe.data.is_for_preview else noise_shapes

    def __len__(self) -> int:
        """Return the number of samples in all datasets together."""
        return sum(map(len, self.datasets))

    @property
    def sample_grid(self) -> tuple[int, int]:
        """The height and width of the latents that the model sees."""
        return self.recipe.data.grid

    def batches(self, micro_batch: int, rank: int, world: int, consumed: int) -> "Batches":
        """Start reading this rank's micro-batches.

        All ranks together take ``world * micro_batch`` consecutive samples of the plan at a time. If
        ``torch.distributed`` is initialised, all ranks must call this together, and they check that they follow the
        same plan.

        Args:
            micro_batch: The number of samples in each batch of this rank.
            world: The number of ranks.
            consumed: The number of samples that all ranks together have already read, and which are skipped.
        """
        data_config = self.recipe.data
        loader = Loader(
            self.datasets,
            self.plan,
            micro_batch * world,
            rank=rank,
            world=world,
            consumed=consumed,
            threads=data_config.threads,
            prefetch_mib=data_config.prefetch_mib,
            max_damaged_share=data_config.max_damaged_share,
        )

        # Only rank 0 watches whether the loss weight has any effect, so that the warning appears once.
        return Batches(loader, self._prepare, InertWatch(self.recipe.weight) if rank == 0 else None)

    def _prepare(self, raw: dict[str, Any]) -> PreparedBatch:
        """Turn the loader's raw batch into a prepared one, with random draws that depend on the samples' positions."""
        recipe = self.recipe
        dropout_rates = DropoutRates(recipe.face_dropout, recipe.landmark_dropout, recipe.reference.dropout)
        positions = raw["__position__"].tolist()
        batch = self._preparer(raw, draw(recipe.seed, positions, self._noise_shapes, dropout_rates))
        return (
            reorder_frames(batch, functools.partial(choose, recipe.seed), positions) if recipe.data.reorder else batch
        )


class Batches:
    """An endless iterator over batches, which a thread prepares in advance. Use it in a ``with`` block, or close it.

    An error in reading or preparing a batch is raised when that batch is due, and again by every later call. If samples
    are removed from a dataset during the run (a takedown), the waiting batches are discarded and prepared again.

    Args:
        prepare: Turns one of the loader's batches into a :class:`PreparedBatch`.
        watch: If given, it sees every batch, and warns if the loss weight has no effect.
    """

    def __init__(
        self, loader: Loader, prepare: Callable[[dict[str, Any]], PreparedBatch], watch: InertWatch | None
    ) -> None:
        self._loader = loader
        self._prepare = prepare
        self._watch = watch
        self._failure: BaseException | None = None
        """The error that has been raised to the consumer, and that every later call raises again."""
        self._consumed = loader.consumed
        """The number of samples of the plan that all ranks have been given, without the batches that are prepared in
        advance. The loader is rewound to it after a takedown.
        """
        self._start_prefetching()

    def __iter__(self) -> Iterator[PreparedBatch]:
        return self

    def __next__(self) -> PreparedBatch:
        if self._closing.is_set():
            raise RuntimeError("these batches are closed")
        if self._failure is not None:
            raise self._failure

        while not isinstance(next_item := self._ready.get(), BaseException):
            # The loader's *gaps* are the samples that takedowns have removed. If they are unchanged, the batch is still
            # valid.
            if self._gaps == self._loader.poll_gaps():
                self._consumed += self._loader.global_batch
                return next_item

            # A takedown has removed samples since prefetching began. Discard the waiting batches, and read them again.
            self._stop_prefetching()
            # The thread's error may have closed the loader, so it cannot be rewound. Raise that error instead.
            if self._error is not None:
                # Stopping the thread set this flag. Clear it, so that later calls raise the same error, instead of
                # saying that the batches are closed.
                self._closing.clear()
                next_item = self._error
                break
            self._loader.rewind(self._consumed)
            self._start_prefetching()
        self._failure = next_item
        raise next_item

    @property
    def replaced(self) -> int:
        """The number of damaged samples that were replaced by others, including those in prefetched batches."""
        return self._loader.replaced

    def close(self) -> None:
        """End the threads, and discard the batches that were prepared in advance."""
        self._stop_prefetching()
        self._loader.close()

    def _start_prefetching(self) -> None:
        """Start the prefetch thread with an empty queue."""
        self._gaps = self._loader.gaps
        """The takedowns that each dataset had seen when the prefetch thread was started."""
        self._error: BaseException | None = None
        """The error that ended the prefetch thread, which the consumer may not have reached yet."""
        self._ready: queue.Queue[PreparedBatch | BaseException] = queue.Queue(maxsize=_NUM_PREFETCHED_BATCHES)
        self._closing = threading.Event()
        self._thread = threading.Thread(target=self._prefetch_loop, name="prepare-batches", daemon=True)
        self._thread.start()

    def _stop_prefetching(self) -> None:
        """Make the prefetch thread end, and wait for it."""
        self._closing.set()
        while self._thread.is_alive():
            # Make room in the queue, so that a blocked thread wakes up and sees that it must end.
            with contextlib.suppress(queue.Empty):
                self._ready.get_nowait()
            self._thread.join(timeout=0.01)

    def __enter__(self) -> "Batches":
        return self

    def __exit__(self, *_: type[BaseException] | BaseException | TracebackType | None) -> None:
        self.close()

    def _prefetch_loop(self) -> None:
        """Prepare batches and queue them until asked to stop. An error ends the loop, and is queued in place of a batch."""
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
    """A validation dataset that is read by sample index, for losses and videos that are comparable within and between
    runs.

    There is no dropout, and the reference is the stored frame without noise, whatever ``recipe`` says for training. If
    a sample has been removed by a takedown, another one takes its place.

    Args:
        left_out: The samples to skip, as a run stored them when it began. With None, the dataset's current list applies.

    Raises:
        UserError: If the dataset is empty, if it or its layer of latents is missing or unfinished, or if it was made
            with another codec, layout or face encoder than ``recipe`` names.
    """

    def __init__(self, root: AnyPath, recipe: Recipe, left_out: SkippedSamples | None = None) -> None:
        root = location(root)
        _check_shrink(recipe)
        origin = read_layer_origin(root, recipe)
        recipe = apply_layer_layout(recipe, origin)
        self.recipe = replace(recipe, reference=ReferenceConfig(), face_dropout=0.0, landmark_dropout=0.0)

        # Validation also needs the landmarks and the video, to redraw the former and show the latter.
        self._fields = needed_fields(self.recipe, origin.backend)
        fields = dict.fromkeys([*self._fields, *list_landmark_fields(origin.backend), "video.mp4"])
        (self._dataset,) = open_datasets([root], tuple(fields), recipe.data, left_out)
        if not len(self._dataset):
            raise UserError(f"{root} contains no samples to validate on; add more footage, or do not pass this dataset")
        self._preparer = _make_preparer(self.recipe, origin)
        self.origin = origin
        self._noise_shapes = _get_noise_shapes(list_nonempty_datasets([self._dataset])[0], self.recipe)

    def __len__(self) -> int:
        """Return the number of samples."""
        return len(self._dataset)

    def prepared(self, numbers: Sequence[int], timestep: int) -> PreparedBatch:
        """Return the samples at the indices ``numbers`` as a batch. Their noise depends only on seed, id and timestep."""
        # The fallback reads another sample if this one was taken down.
        samples = [self._dataset.read_with_fallback(number, self._read_sample) for number in numbers]

        # Collate the samples as the training loader does: fields that are tensors (`arrays`) are stacked, and the
        # others stay lists.
        raw: dict[str, Any] = {name: [sample[name] for sample in samples] for name in ("__key__", *self._fields)}
        raw |= {name: torch.stack(raw[name]) for name in self._fields if name in self._dataset.arrays}
        draws = draw_held_out(self.recipe.seed, raw["__key__"], timestep, self._noise_shapes)
        return self._preparer(raw, draws)

    def frames(self, number: int) -> np.ndarray:
        """Return the frames from which the latents of sample ``number`` were encoded, as uint8 RGB ``[49, 480, 720, 3]``."""
        frames = decode_video(self._dataset.read_file(number, "video.mp4"))
        if self.recipe.data.layout == "ref1+48":
            frames[0] = frames[self._read_reference_index(number)]
        return frames

    def reference(self, number: int) -> np.ndarray:
        """Return the reference frame of sample ``number``, as uint8 RGB ``[480, 720, 3]``."""
        frames = decode_video(self._dataset.read_file(number, "video.mp4"))
        return np.asarray(frames[self._read_reference_index(number)])

    def read_id(self, number: int) -> str | None:
        """Return the id of sample ``number``, or None if its shard is damaged."""
        try:
            return self._dataset.key(number)
        except DamageError:
            return None

    def _read_reference_index(self, number: int) -> int:
        """Return the index of the frame that serves as the reference of sample ``number``."""
        return get_reference_frame(self._dataset.read_file(number, "meta.json"), self.origin.landmarks)

    def read_landmarks(self, number: int) -> dict[str, Any]:
        """Return the fields from which the landmarks of sample ``number`` are drawn, with arrays in NumPy."""
        read_fields = functools.partial(self._read_sample, fields=list_landmark_fields(self.origin.backend))
        sample = self._dataset.read_with_fallback(number, read_fields)
        return {name: value.numpy() if torch.is_tensor(value) else value for name, value in sample.items()}

    def _read_sample(self, number: int, fields: Sequence[str] = ()) -> dict[str, Any]:
        """Read the id (``__key__``) and the given fields of sample ``number``. The default is the fields of a batch."""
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
    """How a dataset's layer of latents was made. Datasets can be mixed only if their origins are equal.

    Attributes:
        backend: The model that found the landmarks.
        landmarks: How the landmarks were drawn.
        layout: Which frames were encoded.
        codec: The codec's recorded settings. They are ignored when origins are compared.
    """

    backend: BackendName
    landmarks: RenderConfig
    layout: Layout
    codec: dict[str, Any] = dataclasses.field(compare=False)

    def __str__(self) -> str:
        return f"{self.backend}, {self.landmarks.mode}, {self.landmarks.style}, {self.layout}"


def check_datasets_mixable(roots: Sequence[AnyPath], origins: Sequence[_LayerOrigin]) -> None:
    """Raise :class:`UserError` unless all datasets have the same landmark backend, drawing settings and frame layout."""
    for root, origin in zip(roots, origins, strict=True):
        if origin != origins[0]:
            raise UserError(
                f"{roots[0]} and {root} cannot be mixed, because their landmarks were drawn differently: "
                f"{origins[0]} and {origin}"
            )


def read_layer_origin(root: Path, recipe: Recipe, *, weights: bool = True) -> _LayerOrigin:
    """Check that a dataset suits ``recipe``, and return how its layer of latents was made.

    Args:
        weights: Also compare the codec's weights with those that encoded the layer. This may download them.

    Raises:
        UserError: If the layer's codec or layout does not match, or the dataset lacks the required flow or face tokens.
    """
    # Whether the layer may lag behind the dataset is not checked here. The reader decides that.
    dataset_record, layers, _ = load_records(str(root), [recipe.data.layer])
    layer = layers[recipe.data.layer]
    if not {"layout", "codec_fingerprint"} <= layer.config.keys():
        raise UserError(
            f"layer {layer.layer!r} of {root} does not record how it was made; encode the dataset again into a new layer"
        )
    _check_codec(root, layer, recipe.codec)
    if weights:
        _check_codec_weights(root, layer, recipe.codec)
    layout = layer.config["layout"]

    # Only a layout that the user has set must match. Otherwise the layer's own is adopted.
    if "layout" in recipe.data.model_fields_set and layout != recipe.data.layout:
        raise UserError(
            f"layer {layer.layer!r} of {root} has the layout {layout}, but data.layout is {recipe.data.layout}; set it to "
            f"{layout}, or encode another layer with --set layout={recipe.data.layout} and pass its name as data.layer"
        )

    render_config = RenderConfig.model_validate(layer.config["landmarks"])

    # The preview needs neither flow nor face tokens, and draws its landmarks with frame 0 as the reference. Other
    # models need flow unless their loss is weighted by landmarks.
    if recipe.data.is_for_preview:
        render_config = resolve_render_config(root, layer.layer, render_config, layout)
    else:
        _check_flow_and_tokens(root, dataset_record, recipe.data.face_tokens, recipe.weight.variant != "landmarks")
    return _LayerOrigin(
        backend=dataset_record.config.get("landmarks", {}).get("backend", "mediapipe"),
        landmarks=render_config,
        layout=layout,
        codec=layer.config["codec"],
    )


def _check_flow_and_tokens(root: Path, dataset_record: DatasetRecord, wanted_encoder: str, needs_flow: bool) -> None:
    """Raise :class:`UserError` unless the dataset has face tokens from the wanted encoder, and optical flow if needed.

    If both flow and SigLIP tokens are missing, the message gives one command that adds both.
    """

    def has_layer(layer: str) -> bool:
        return layer_record_path(root, layer).exists()

    is_flow_missing = (
        needs_flow and dataset_record.config.get("flow", {}).get("model") == "none" and not has_layer(FLOW_LAYER)
    )
    encoder = dataset_record.config.get("face", {}).get("encoder")

    # An added layer of tokens always comes from SigLIP. It need not be checked if the dataset's own kind is the wanted
    # one.
    if encoder != wanted_encoder and has_layer(TOKENS_LAYER):
        encoder = "siglip"
    command = f"faceloom add {quote_path(root)} {FLOW_LAYER}" if is_flow_missing else f"faceloom add {quote_path(root)}"
    if encoder != wanted_encoder:
        remedy = (
            f"run: {command} {TOKENS_LAYER}"
            if wanted_encoder == "siglip"
            else f"curate with face.encoder={wanted_encoder}"
        )
        if encoder not in ("siglip", "patches"):
            raise UserError(f"{root} has no face tokens, but data.face_tokens is {wanted_encoder}; {remedy}")
        raise UserError(
            f"the face tokens of {root} come from {encoder}, but data.face_tokens is {wanted_encoder}; "
            f"set data.face_tokens={encoder}, or {remedy}"
        )
    if is_flow_missing:
        raise UserError(f"{root} has no optical flow, which the loss weight needs; run: {command}")


def _check_codec(root: Path, layer: LayerRecord, codec: CodecConfig) -> None:
    """Raise :class:`UserError` unless the layer was encoded with the configured kind of codec, ``vae`` or ``pixels``."""
    layer_codec = layer.config["codec"]
    if layer_codec["codec"] != codec.codec:
        raise UserError(
            f"layer {layer.layer!r} of {root} was encoded with the codec {layer_codec['codec']}, "
            f"but codec.codec is {codec.codec}; set codec.codec={layer_codec['codec']}, "
            f"or encode another layer with --set codec.codec={codec.codec} and pass its name as data.layer"
        )


def _check_codec_weights(root: Path, layer: LayerRecord, codec: CodecConfig) -> None:
    """Raise :class:`UserError` unless the configured codec has the weights that encoded the layer. It may download them."""
    layer_codec = layer.config["codec"]
    fetch_vae(codec)
    # The weights may have moved since the layer was encoded, so take their location from the configuration. All other
    # options are the layer's. Those that it does not record had their defaults.
    layer_codec_config = CodecConfig.model_validate({**layer_codec, "vae_model": codec.vae_model, "device": "cpu"})
    fingerprint = _compute_codec_fingerprint(layer_codec_config)
    if fingerprint != layer.config["codec_fingerprint"]:
        raise UserError(
            f"layer {layer.layer!r} of {root} was encoded with different weights (fingerprint "
            f"{layer.config['codec_fingerprint'][:12]}, from {layer_codec.get('vae_model')}) than those of codec.vae_model "
            f"{codec.vae_model} ({fingerprint[:12]}); use the same weights, or encode another layer"
        )


@functools.cache
def _compute_codec_fingerprint(codec: CodecConfig) -> str:
    """Return a codec's fingerprint. It is cached, because loading takes seconds, and each stage asks for each dataset."""
    return load_codec(codec).fingerprint


def _check_shrink(recipe: Recipe) -> None:
    """Raise :class:`UserError` if ``data.shrink`` asks to downscale latents of a codec other than ``pixels``."""
    if recipe.data.shrink > 1 and recipe.codec.codec != "pixels":
        raise UserError(
            f"data.shrink is {recipe.data.shrink}, but latents of the codec {recipe.codec.codec} cannot be downscaled; "
            "set it to 1, or use codec.codec=pixels"
        )


def apply_layer_layout(recipe: Recipe, origin: _LayerOrigin) -> Recipe:
    """Return the recipe with the layer's frame layout, and with a reference frame that suits the layer.

    Raises:
        UserError: If ``reference.frame`` conflicts with the layer's layout or with its landmark mode.
    """
    # In the landmark modes `first` and `animate`, the drawings assume that frame 0 is the reference.
    if origin.landmarks.starts_at_reference:
        if recipe.reference.frame == "random_in_clip":
            raise UserError(
                f"the landmarks of layer {recipe.data.layer!r} start at the reference, because its mode is "
                f"{origin.landmarks.mode}, but reference.frame is random_in_clip; remove reference.frame"
            )
        # Adding noise needs the reference's pixels. Here they are frame 0 of the video, whereas `reference.jpg` is
        # another frame.
        if recipe.reference.noise:
            recipe = replace(recipe, reference=recipe.reference.model_copy(update={"frame": "first"}))
    elif origin.layout == "ref1+48" and recipe.reference.frame != "stored":
        raise UserError(
            f"layer {recipe.data.layer!r} has the stored reference in frame 0, because its layout is ref1+48, but "
            f"reference.frame is {recipe.reference.frame}; set reference.frame=stored, or encode another layer with --set "
            "layout=contiguous49 and pass its name as data.layer"
        )
    return replace(recipe, data=recipe.data.model_copy(update={"layout": origin.layout}))


def _make_preparer(recipe: Recipe, origin: _LayerOrigin) -> PrepareBatchFn:
    """Create the function that turns raw samples into batches. It loads the landmark backend if landmarks must be drawn."""
    backend: Backend | None = None
    if recipe.landmarks == "rendered":
        backend = load_backend(origin.backend, "landmarks: rendered, in a stage")
    preparer_class = ViewPreparer if recipe.data.is_for_preview else Preparer
    preparer = preparer_class(recipe, latent_scale(recipe.codec), origin.landmarks, backend)
    return cache_shrunk_batches(preparer, recipe) if recipe.data.keep_shrunk else preparer


def _get_noise_shapes(dataset: ShardedDataset, recipe: Recipe) -> NoiseShapes:
    """Return the shapes of the noise that a sample of this dataset needs.

    Latents that are stored with a log-variance have extra channels, and need noise to be sampled.
    """
    # `arrays` maps a field to its dtype and its shape, which begins with the channels.
    num_stored_channels = dataset.arrays[f"{recipe.data.layer}/video_moments.safetensors"][1][0]
    return NoiseShapes(
        latents=(LATENT_FRAMES, CHANNELS, *recipe.data.grid),
        posterior=num_stored_channels > CHANNELS,
        pixels=(HEIGHT, WIDTH) if recipe.reference.noise else None,
    )
