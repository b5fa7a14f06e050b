"""Decode the stored fields of a sample into model inputs: frames, audio, and landmarks in pixels.

A *stored field* is a member of a tar file and has an extension, such as ``video.mp4``. A user requests its decoded form
by omitting the extension. Other fields are derived: ``audio`` comes from the video, and keys of ``meta.json`` are
fields too. For a dataset, the control video and the masks are drawn from the landmarks. An export has them only if they
were stored.

The two are told apart by their landmarks. A dataset stores them quantised, and normalised to the frame of the original
footage, so they must be mapped into the sample's crop. An export stores float32 landmarks, which are returned as they
are.

The decoded ``pose`` has one convention for all samples. One that is stored in another is fitted again.
"""

import difflib
from collections.abc import Callable, Collection, Mapping, Sequence
from importlib import import_module
from typing import Any

import numpy as np
import numpy.typing as npt
import torch

from faceloom.curation.audio.clip_speech import MASK_STATES
from faceloom.errors import UserError
from faceloom.landmarks.record import dequantise, to_crop
from faceloom.landmarks.stored import read_pose
from faceloom.reading.collate import DecodedSample, MetaDict
from faceloom.reading.packages import explain_missing_package
from faceloom.shards.index import DamageError
from faceloom.shards.schema import FRAMES, HEIGHT, WIDTH

META_FIELD = "meta.json"
"""The stored field that holds a sample's metadata."""
_VIDEO_FIELD = "video.mp4"
_QUANTISED_LANDMARKS_FIELD = "landmarks.u16.npy"
"""The field in which a dataset stores its landmarks, as uint16."""
_POSE_INPUTS = (META_FIELD, _QUANTISED_LANDMARKS_FIELD, "landmarks.npy")
"""The further stored fields that decoding ``pose`` needs. A sample has one of the two kinds of landmarks."""
_DRAWN_FIELDS = {"control": "landmarks", "face_mask": "face-mask", "lip_mask": "lip-mask"}
"""Maps each field that is drawn from landmarks to the value of ``--control`` that adds it to an export."""
_MEDIA_EXTENSIONS = (".mp4", ".jpg")


class SampleDecoder:
    """A callable that turns the stored fields of a sample into the fields that the user requested.

    A field that is requested with its extension is not decoded further, but its arrays still become tensors, and its
    JSON a :class:`MetaDict`.

    Args:
        root: The dataset or export, for error messages.
        fields: The requested fields.
        stored: The stored fields that samples can have.
        keys: The keys of ``meta.json`` that can be requested, each with the value that replaces null.
        audio_rate: The sample rate of decoded audio, in Hz.
        list_present: Returns the stored fields that the samples really have, if these may differ from ``stored``. It is
            called only for an error message.

    Attributes:
        fields: The requested fields, without duplicates.
        keys: The requested keys of ``meta.json``, each with the value that replaces null.
        is_needed: Whether any requested field differs from a stored one, and so has to be decoded.

    Raises:
        UserError: If a field without an extension is unknown, ``audio_rate`` is invalid, or PyAV is needed but missing.
    """

    def __init__(
        self,
        root: object,
        fields: Sequence[str],
        stored: Collection[str],
        keys: Mapping[str, Any],
        audio_rate: int,
        list_present: Callable[[], Collection[str]] | None = None,
    ) -> None:
        if not isinstance(audio_rate, int) or audio_rate < 1:
            raise UserError(f"audio_rate={audio_rate!r}: pass the sample rate in Hz, such as 16000")

        # Map each field that can be requested to the stored field that it is made from. An export may store `valid` as
        # an array, while for a dataset it is computed from `meta.json`. A key of `meta.json` never hides a built-in
        # field.
        builtin_sources = {name.partition(".")[0]: name for name in stored}
        builtin_sources = builtin_sources | {"audio": _VIDEO_FIELD, "valid": builtin_sources.get("valid", META_FIELD)}
        builtin_sources |= dict.fromkeys(
            _DRAWN_FIELDS if _QUANTISED_LANDMARKS_FIELD in stored else (), _QUANTISED_LANDMARKS_FIELD
        )
        sources = dict.fromkeys(keys, META_FIELD) | builtin_sources

        # Reject unknown names. A name with a dot is that of a stored field, and is left to the reader of the tars to
        # check.
        for field in (field for field in fields if "." not in field and field not in sources):
            if field in _DRAWN_FIELDS:
                raise UserError(f"{root} has no {field}; create an export with --control {_DRAWN_FIELDS[field]}")
            present = (list_present and list_present()) or stored
            choices = [name for name, source in builtin_sources.items() if source in present]
            choices += [name for name in present if name not in stored]
            nearest = difflib.get_close_matches(field, [*choices, *keys], 1)
            suggestion = f" (did you mean {nearest[0]}?)" if nearest else ""
            other_choices = (
                "a column of samples()" if _QUANTISED_LANDMARKS_FIELD in stored else f"a key of its {META_FIELD}"
            )
            raise UserError(
                f"{root} has no field {field!r}{suggestion}; pass one of {', '.join(choices)}, or {other_choices}"
            )

        self._root = str(root)
        self._is_dataset = _QUANTISED_LANDMARKS_FIELD in stored
        self._audio_rate = audio_rate
        self._sources = {field: sources.get(field, field) for field in fields}
        self.fields = tuple(self._sources)
        self.keys = {field: keys[field] for field in fields if field in keys and field not in builtin_sources}
        decoded_sources = [source for field, source in self._sources.items() if field != source]
        self.is_needed = bool(decoded_sources)

        # Decoding quantised landmarks also needs `meta.json`, which holds the crop.
        further_inputs = [META_FIELD] if _QUANTISED_LANDMARKS_FIELD in decoded_sources else []
        if "pose.npy" in decoded_sources:
            further_inputs += [name for name in _POSE_INPUTS if name in stored]
        self.stored = list(dict.fromkeys([*self._sources.values(), *further_inputs]))
        """The stored fields that must be read for each sample."""
        if any(source.endswith(_MEDIA_EXTENSIONS) for source in decoded_sources):
            with explain_missing_package("decoding"):
                import_module("av")

    def __call__(self, sample: Mapping[str, Any]) -> DecodedSample:
        """Decode one sample, and convert its arrays to tensors. Raises :class:`DamageError` for a corrupt video or image."""
        decoded = DecodedSample(__key__=sample["__key__"])
        for field, source in self._sources.items():
            value = self._decode(field, source, sample)
            decoded[field] = torch.from_numpy(value) if isinstance(value, np.ndarray) else value
        return decoded

    def _decode(self, field: str, source: str, sample: Mapping[str, Any]) -> Any:
        """Compute one requested field from the stored field ``source`` of a sample."""
        value = sample[source]

        # A mask has a character for each frame that is not padding, or none if it is unknown. An export's `frames` is
        # the length of its clip, while in a dataset that key can only be a user's column.
        if field in self.keys and field in MASK_STATES:
            num_frames = FRAMES if self._is_dataset else value.get("frames", FRAMES)
            return np.array([*(value.get(field) or "").ljust(num_frames)]) == "1"

        # A key of `meta.json`. If a float replaces null, all values are cast to float, so that a batch has one type.
        if field in self.keys:
            null_value = self.keys[field]
            meta_value = value.get(field)
            if isinstance(meta_value, list):
                return np.array(meta_value)
            return (
                null_value if meta_value is None else float(meta_value) if isinstance(null_value, float) else meta_value
            )

        # A frame is valid if its face was detected (`found`; the landmarks are otherwise interpolated), and if it is
        # among the first `n_valid` frames, after which the sample is padded.
        if source == META_FIELD and field == "valid":
            return np.array(value["found"], bool) & (np.arange(len(value["found"])) < value["n_valid"])
        if source.endswith(".json"):
            return MetaDict(value)
        if field == source:
            return value
        if source.endswith(_MEDIA_EXTENSIONS):
            return self._decode_media(field, source, sample)
        if source == _QUANTISED_LANDMARKS_FIELD:
            points = _landmarks_to_pixels(np.asarray(value), sample[META_FIELD])
            return _draw_from_landmarks(field, points) if field in _DRAWN_FIELDS else points
        if field == "pose" and META_FIELD in sample:
            return read_pose(sample)
        if field == "blendshapes":  # A dataset stores them as float16.
            return np.asarray(value).astype(np.float32)
        return value.decode() if source.endswith(".txt") else value

    def _decode_media(self, field: str, source: str, sample: Mapping[str, Any]) -> npt.NDArray[Any]:
        """Decode the audio, image or frames of the stored field ``source``. Masks are decoded to one channel."""
        import av

        from faceloom.shards import video

        try:
            if field == "audio":
                return video.decode_audio(sample[source], self._audio_rate)
            if source.endswith(".jpg"):
                return video.decode_jpeg(sample[source])
            return video.decode_frames(sample[source], "gray" if field.endswith("_mask") else "rgb24")
        except av.FFmpegError as error:
            raise DamageError(f"{self._root}: {sample['__key__']}.{source} cannot be decoded: {error}") from None


def _landmarks_to_pixels(quantised: npt.NDArray[np.uint16], meta: Mapping[str, Any]) -> npt.NDArray[np.float32]:
    """Dequantise stored landmarks, and map them to pixels of the sample's cropped video. z is scaled like x."""
    points = dequantise(quantised)
    points[..., :2] = to_crop(points, meta["source_wh"], meta["crop_xywh"], (WIDTH, HEIGHT))

    # `source_wh` is the size of the original frame, and `crop_xywh` the crop within it, both in px. z is normalised to
    # the frame's width, so convert it to px, and then apply the factor by which the crop was resized.
    points[..., 2] *= meta["source_wh"][0] * WIDTH / meta["crop_xywh"][2]
    return points


def _draw_from_landmarks(field: str, points: npt.NDArray[np.float32]) -> npt.NDArray[np.uint8]:
    """Draw the control video ``[T, H, W, 3]`` or a mask ``[T, H, W]`` from landmarks, because a dataset stores neither."""
    with explain_missing_package(field):
        from faceloom.landmarks.control import draw_control

    frames = (draw_control(field, frame_points, (WIDTH, HEIGHT)) for frame_points in points)
    return np.stack([frame if field == "control" else frame[..., 0] for frame in frames])
