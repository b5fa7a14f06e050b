"""A stored sample as a measure sees it, and where its fields are."""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from pathlib import Path
from typing import Any

import numpy as np

from faceloom.curation._audio.roles import LISTENING_COLUMN, OVERLAP_COLUMN, SPEAKER_MEASURE
from faceloom.curation.footage._soundtrack.mixing import SILENCE_AMPLITUDE, peak_amplitude
from faceloom.curation.footage.sample_video import read_sound
from faceloom.curation.measure.view import SOUND_RATE, Window
from faceloom.errors import UserError
from faceloom.host._commands import quote_path
from faceloom.landmarks.record import dequantise, to_crop
from faceloom.managing._measured import read_measure_rows
from faceloom.shards._deriving.layer_plan import _get_base_files, _read_base_samples, begun
from faceloom.shards._deriving.layer_work import whole_video
from faceloom.shards.dataset import DatasetRecord, index_path, tar_path
from faceloom.shards.index import DamageError, Entry, read_field, read_index
from faceloom.shards.layers import layer_ledger_path
from faceloom.shards.schema import _TOKENS_FROM_KEY, BASE_LAYER, HEIGHT, TOKENS_LAYER, WIDTH, decode_field
from faceloom.shards.video import _decode_selected_frames
from faceloom.storage import transfers

_TOKENS = "face_tokens.npy"
_FIELDS = ("video.mp4", "landmarks.u16.npy", "meta.json", _TOKENS)


@dataclass(frozen=True)
class StoredSample:
    """A sample of ``part``. ``tokens`` has the layer and the entry of its face tokens, by their encoder's fingerprint."""

    part: int
    clip_id: str
    entries: Mapping[str, Entry]
    tokens: Mapping[str, tuple[str, Entry]]
    statistics: Mapping[str, float] = field(default_factory=dict)
    """What is known about who speaks, by ledger column."""


def iter_stored_samples(
    root: Path, base: DatasetRecord, parts: Collection[int]
) -> Iterator[tuple[int, list[StoredSample]]]:
    """The samples of each of these parts. Raises :class:`UserError` if an index is damaged."""
    files = _get_base_files(base)
    layer = begun(root, TOKENS_LAYER, base)
    for part in parts:
        added: dict[str, Entry] = {}
        if layer is not None and layer_ledger_path(root, TOKENS_LAYER, part).is_file():
            try:
                added = {entry.key: entry for entry in read_index(index_path(root, part, TOKENS_LAYER)).entries}
            except DamageError as error:
                raise UserError(
                    f"{error}; to see what else is damaged, run: faceloom verify {quote_path(root)}"
                ) from None
        samples = []
        for sample in _read_base_samples(root, files[part], _FIELDS):
            entries = {entry.field: entry for entry in sample.entries}
            tokens = {}
            if _TOKENS in entries and "face_tokens" in base.fingerprints:
                tokens[base.fingerprints["face_tokens"]] = BASE_LAYER, entries[_TOKENS]
            if layer is not None and sample.clip_id in added:
                tokens[layer.config["encoder_fingerprint"]] = TOKENS_LAYER, added[sample.clip_id]
            samples.append(StoredSample(part, sample.clip_id, entries, tokens))
        yield part, samples


def add_speaker_statistics(root: Path, part: int, samples: Sequence[StoredSample]) -> list[StoredSample]:
    """The samples of ``part`` with their ``statistics``. A sample alone does not show that a neighbour speaks, too."""
    found = read_measure_rows(root, part, SPEAKER_MEASURE, [LISTENING_COLUMN, OVERLAP_COLUMN])
    rows = {row["clip_id"]: {k: v for k, v in row.items() if k != "clip_id" and v} for row in found}
    return [replace(sample, statistics=rows.get(sample.clip_id, {})) for sample in samples]


class StoredWindow(Window):
    """The sample's own frames, without those that only repeat the last one. Each field is read at its first use.

    Face tokens that are those of another sample count only if the window ``borrows``.
    """

    def __init__(self, root: Path, sample: StoredSample, *, borrows: bool = False) -> None:
        self._borrows = borrows
        self._root = root
        self._sample = sample
        self._statistics = sample.statistics
        self._meta = self._read(sample.entries["meta.json"])
        self.fps, self.length = float(self._meta["fps"]), int(self._meta["n_valid"])

    def audio(self) -> np.ndarray | None:
        """See :meth:`Window.audio`."""
        if self._meta["audio"] != "kept":
            return None
        file = transfers.current().scratch.file(".mp4")
        try:
            file.write_bytes(self._video)
            sound = read_sound(str(file), 0.0, self.length / self.fps, False, SOUND_RATE, 1)
        finally:
            file.unlink(missing_ok=True)
        return None if sound is None or peak_amplitude(sound) <= SILENCE_AMPLITUDE else np.asarray(sound[0], np.float32)

    def face_tokens(self, fingerprint: str) -> np.ndarray | None:
        """See :meth:`Window.face_tokens`."""
        if fingerprint not in self._sample.tokens:
            return None
        layer, entry = self._sample.tokens[fingerprint]
        if layer == BASE_LAYER and _TOKENS_FROM_KEY in self._meta and not self._borrows:
            return None
        return np.array(self._read(entry, layer))

    def decode_middle(self) -> np.ndarray:
        """The middle frame without the black sides: uint8 RGB ``[480, W, 3]``."""
        at = self.length // 2
        (left, right) = self._meta["valid_x0x1"]
        return _decode_selected_frames(self._video, [at])[at][:, left:right]

    def _audio_start_s(self) -> float:
        return float(self._meta["pts_s"][0] - self._meta.get("audio_moved_ms", 0) / 1000)

    def _frames(self, at: np.ndarray) -> Iterable[np.ndarray]:
        return (self._decoded[position] for position in at)

    def _landmarks(self, at: np.ndarray) -> np.ndarray:
        points = dequantise(self._read(self._sample.entries["landmarks.u16.npy"])[at])
        return to_crop(points, self._meta["source_wh"], self._meta["crop_xywh"], (WIDTH, HEIGHT))

    @cached_property
    def _video(self) -> bytes:
        return bytes(self._read(self._sample.entries["video.mp4"]))

    @cached_property
    def _decoded(self) -> np.ndarray:
        return whole_video(self._video)

    def _read(self, entry: Entry, layer: str = BASE_LAYER) -> Any:
        return decode_field(entry.field, read_field(tar_path(self._root, self._sample.part, layer), entry))
