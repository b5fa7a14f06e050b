"""Turns the stored fields of a sample into what a model takes: frames, audio, and landmarks in px."""

import difflib
from collections.abc import Collection, Mapping, Sequence
from importlib import import_module
from typing import Any

import numpy as np
import numpy.typing as npt
import torch

from faceloom._opening.collating import DecodedClip, MetaDict
from faceloom._opening.packages import explain_missing_package
from faceloom.errors import UserError
from faceloom.landmarks.record import dequantise, to_crop
from faceloom.shards.index import DamageError
from faceloom.shards.schema import HEIGHT, WIDTH

META_FIELD = "meta.json"
_VIDEO = "video.mp4"
_CODES = "landmarks.u16.npy"
_DRAWN = {"control": "landmarks", "face_mask": "face-mask", "lip_mask": "lip-mask"}
"""With the word of ``--control`` that adds each to an export."""
_MEDIA = (".mp4", ".jpg")


class SampleDecoder:
    """Makes ``fields`` from samples of ``root`` that can have the ``stored`` fields, and these ``keys`` in their meta.

    ``keys`` maps each to what stands for null. A field that is named with its extension stays as it is stored.
    Raises :class:`UserError` for an unknown field.
    """

    def __init__(
        self, root: object, fields: Sequence[str], stored: Collection[str], keys: Mapping[str, Any], audio_rate: int
    ) -> None:
        if not isinstance(audio_rate, int) or audio_rate < 1:
            raise UserError(f"audio_rate={audio_rate!r}: give the samples per second, such as 16000")
        own = {name.partition(".")[0]: name for name in stored}
        own = own | {"audio": _VIDEO, "valid": own.get("valid", META_FIELD)}
        own |= dict.fromkeys(_DRAWN if _CODES in stored else (), _CODES)
        sources = dict.fromkeys(keys, META_FIELD) | own
        for field in (field for field in fields if "." not in field and field not in sources):
            if field in _DRAWN:
                raise UserError(f"{root} has no {field}; make an export with --control {_DRAWN[field]}")
            near = "".join(f" (did you mean {each}?)" for each in difflib.get_close_matches(field, sources, 1))
            others = "a column of samples()" if _CODES in stored else f"a key of its {META_FIELD}"
            raise UserError(f"{root} has no field {field!r}{near}; give {', '.join(own)}, or {others}")
        self._root = str(root)
        self._audio_rate = audio_rate
        self._sources = {field: sources.get(field, field) for field in fields}
        self.fields = tuple(self._sources)
        self.keys = {field: keys[field] for field in fields if field in keys and field not in own}
        decoded = [source for field, source in self._sources.items() if field != source]
        self.is_needed = bool(decoded)
        self.stored = list(dict.fromkeys([*self._sources.values(), *[META_FIELD] * (_CODES in decoded)]))
        """The fields that it must be given."""
        if any(source.endswith(_MEDIA) for source in decoded):
            with explain_missing_package("decoding"):
                import_module("av")

    def __call__(self, sample: Mapping[str, Any]) -> DecodedClip:
        """Raises :class:`DamageError` if a video or image cannot be decoded."""
        clip = DecodedClip(__key__=sample["__key__"])
        for field, source in self._sources.items():
            value = self._decode(field, source, sample)
            clip[field] = torch.from_numpy(value) if isinstance(value, np.ndarray) else value
        return clip

    def _decode(self, field: str, source: str, sample: Mapping[str, Any]) -> Any:
        value = sample[source]
        if field in self.keys:
            null = self.keys[field]
            found = value.get(field)
            if isinstance(found, list):
                return np.array(found)
            return null if found is None else float(found) if isinstance(null, float) else found
        if source == META_FIELD and field == "valid":
            return np.array(value["found"], bool) & (np.arange(len(value["found"])) < value["n_valid"])
        if source.endswith(".json"):
            return MetaDict(value)
        if field == source:
            return value
        if source.endswith(_MEDIA):
            return self._decode_media(field, source, sample)
        if source == _CODES:
            points = _place(np.asarray(value), sample[META_FIELD])
            return _draw(field, points) if field in _DRAWN else points
        if field == "blendshapes":  # a dataset has them as float16
            return np.asarray(value).astype(np.float32)
        return value.decode() if source.endswith(".txt") else value

    def _decode_media(self, field: str, source: str, sample: Mapping[str, Any]) -> npt.NDArray[Any]:
        import av

        from faceloom.shards import video

        try:
            if field == "audio":
                return video._decode_audio(sample[source], self._audio_rate)
            if source.endswith(".jpg"):
                return video._decode_jpeg(sample[source])
            return video._decode_frames(sample[source], "gray" if field.endswith("_mask") else "rgb24")
        except av.FFmpegError as error:
            raise DamageError(f"{self._root}: {sample['__key__']}.{source} cannot be decoded: {error}") from None


def _place(codes: npt.NDArray[np.uint16], meta: Mapping[str, Any]) -> npt.NDArray[np.float32]:
    """Stored landmarks in px of the sample's video. z is scaled like x."""
    points = dequantise(codes)
    points[..., :2] = to_crop(points, meta["source_wh"], meta["crop_xywh"], (WIDTH, HEIGHT))
    points[..., 2] *= meta["source_wh"][0] * WIDTH / meta["crop_xywh"][2]
    return points


def _draw(field: str, points: npt.NDArray[np.float32]) -> npt.NDArray[np.uint8]:
    """A dataset stores no control video and no masks."""
    with explain_missing_package(field):
        from faceloom.landmarks._control import draw_control

    frames = (draw_control(field, each, (WIDTH, HEIGHT)) for each in points)
    return np.stack([frame if field == "control" else frame[..., 0] for frame in frames])
