"""Present the stored samples of a dataset to measures, through the same interface as during curation.

A *window* is a run of cropped frames with their landmarks and audio. The driver lists where each sample's fields lie in
the tars of its block, and a worker reads only the fields that the measure asks for.

In a sample's ``meta.json``, ``n_valid`` is the number of frames before the padding, ``pts_s`` has each frame's time in
the source, and ``valid_x0x1`` the columns that are not black bars. ``audio`` is ``kept`` if the sample has usable
audio.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from functools import cached_property
from pathlib import Path
from typing import Any

import numpy as np

from faceloom.curation.audio.roles import LISTENING_COLUMN, OVERLAP_COLUMN, SPEAKER_MEASURE
from faceloom.curation.audio.speech import SOUND_RATE
from faceloom.curation.measure.view import Window
from faceloom.errors import UserError
from faceloom.host.messages.commands import quote_path
from faceloom.landmarks.record import dequantise, to_crop
from faceloom.shards.contents.measure_rows import read_measure_rows
from faceloom.shards.dataset import DatasetRecord, index_path, tar_path
from faceloom.shards.derivation.layer_plan import load_earlier_layer
from faceloom.shards.derivation.samples import iter_base_samples, read_stored_field, whole_video
from faceloom.shards.index import DamageError, Entry, read_index
from faceloom.shards.layers import layer_ledger_path
from faceloom.shards.schema import BASE_LAYER, FRAMES, HEIGHT, TOKENS_FROM_KEY, TOKENS_LAYER, WIDTH, get_audio_start_s
from faceloom.shards.video import decode_audio, decode_selected_frames
from faceloom.video.audio.mixing import SILENCE_AMPLITUDE, peak_amplitude

_TOKENS_FIELD = "face_tokens.npy"
_FIELDS = ("video.mp4", "landmarks.u16.npy", "meta.json", _TOKENS_FIELD)
"""The fields of a base sample that a window may read."""


@dataclass(frozen=True)
class StoredSample:
    """The locations of one sample's fields in the tars of its ``block``.

    Attributes:
        entries: The index entry of each field in the base layer, by the field's name.
        tokens: The layer and the index entry of the sample's face tokens, by the fingerprint of their encoder.
    """

    block: int
    clip_id: str
    entries: Mapping[str, Entry]
    tokens: Mapping[str, tuple[str, Entry]]
    statistics: Mapping[str, float] = field(default_factory=dict)
    """What is already known about who speaks in the sample, by column name."""


def iter_stored_samples(
    root: Path, base: DatasetRecord, blocks: Collection[int]
) -> Iterator[tuple[int, list[StoredSample]]]:
    """Yield the number of each of ``blocks`` with the list of its samples. Raise :class:`UserError` if an index is
    damaged.
    """
    # Face tokens are in the base or in an added layer, which may be unfinished. Its tokens are used for the blocks
    # whose ledger file has been written.
    tokens_layer = load_earlier_layer(root, TOKENS_LAYER, base)
    for block, base_samples in iter_base_samples(root, base, blocks, _FIELDS):
        added_token_entries: dict[str, Entry] = {}
        if tokens_layer is not None and layer_ledger_path(root, TOKENS_LAYER, block).is_file():
            try:
                added_token_entries = {
                    entry.key: entry for entry in read_index(index_path(root, block, TOKENS_LAYER)).entries
                }
            except DamageError as error:
                raise UserError(
                    f"{error}; to see what else is damaged, run: faceloom verify {quote_path(root)}"
                ) from None

        samples = []
        for sample in base_samples:
            entries = {entry.field: entry for entry in sample.entries}
            tokens = {}
            if _TOKENS_FIELD in entries and "face_tokens" in base.fingerprints:
                tokens[base.fingerprints["face_tokens"]] = BASE_LAYER, entries[_TOKENS_FIELD]
            if tokens_layer is not None and sample.clip_id in added_token_entries:
                tokens[tokens_layer.config["encoder_fingerprint"]] = TOKENS_LAYER, added_token_entries[sample.clip_id]
            samples.append(StoredSample(block, sample.clip_id, entries, tokens))
        yield block, samples


def add_speaker_statistics(root: Path, block: int, samples: Sequence[StoredSample]) -> list[StoredSample]:
    """Return the samples of ``block`` with the stored results of the speaker measure as their ``statistics``.

    These cannot be computed from a sample alone, whose crop does not show that a neighbour speaks too. Null and zero
    values are left out.
    """
    speaker_rows = read_measure_rows(root, block, SPEAKER_MEASURE, [LISTENING_COLUMN, OVERLAP_COLUMN])
    statistics_by_sample = {
        row["clip_id"]: {column: value for column, value in row.items() if column != "clip_id" and value}
        for row in speaker_rows
    }
    return [replace(sample, statistics=statistics_by_sample.get(sample.clip_id, {})) for sample in samples]


class StoredWindow(Window):
    """A stored sample as a window for measures, without the padding frames that only repeat the last one.

    The metadata is read at once, and the other fields when they are used.

    Args:
        allow_shared_tokens: Also return face tokens that were computed from another sample of the same person and shot.
    """

    def __init__(self, root: Path, sample: StoredSample, *, allow_shared_tokens: bool = False) -> None:
        self._borrows = allow_shared_tokens
        self._read_error: DamageError | None = None
        self._root = root
        self._sample = sample
        self.known_statistics = sample.statistics
        self._meta = self._read_field(sample.entries["meta.json"])
        self.fps = float(self._meta["fps"])
        self.length = int(self._meta["n_valid"])

    @contextmanager
    def expose_read_errors(self) -> Iterator[None]:
        """Raise :class:`DamageError` on leaving the context if a field could not be read, even if a user's code has
        caught it.
        """
        try:
            yield
        finally:
            if self._read_error is not None:
                raise self._read_error

    def audio(self) -> np.ndarray | None:
        """Return the audio as float32 ``[N]``, mono at 16 kHz, or None if the sample has none or is silent.

        It is what readers of the dataset get as the field ``audio``, up to the end of the last frame before any padding.
        """
        if self._meta["audio"] != "kept":
            return None
        waveform = decode_audio(self._video, SOUND_RATE)
        if self.length < FRAMES:
            waveform = waveform[: round(self.length / self.fps * SOUND_RATE)]
        return None if peak_amplitude(waveform[None]) <= SILENCE_AMPLITUDE else waveform

    def face_tokens(self, fingerprint: str) -> np.ndarray | None:
        """Return the face tokens that the encoder with this ``fingerprint`` has made for the sample, or None if there
        are none.

        Tokens that come from another sample are returned only if the window was created with ``allow_shared_tokens``.
        """
        if fingerprint not in self._sample.tokens:
            return None
        layer, entry = self._sample.tokens[fingerprint]
        if layer == BASE_LAYER and TOKENS_FROM_KEY in self._meta and not self._borrows:
            return None
        return np.array(self._read_field(entry, layer))

    def decode_middle(self) -> np.ndarray:
        """Decode the middle frame, and return it without its black side bars, as uint8 RGB ``[480, W, 3]``."""
        middle_index = self.length // 2
        (left, right) = self._meta["valid_x0x1"]
        return decode_selected_frames(self._video, [middle_index])[middle_index][:, left:right]

    def audio_start_s(self) -> float:
        """Return the time in the source at which the sample's audio begins, allowing for a correction of its sync."""
        return get_audio_start_s(self._meta)

    def frames_at(self, at: np.ndarray) -> Iterable[np.ndarray]:
        """Return the frames at the indices ``at``. The first use decodes the whole video."""
        return (self._decoded_frames[position] for position in at)

    def landmarks_at(self, at: np.ndarray) -> np.ndarray:
        """Return the landmarks of the frames at the indices ``at``, in px of the crop."""
        points = dequantise(self._read_field(self._sample.entries["landmarks.u16.npy"])[at])
        return to_crop(points, self._meta["source_wh"], self._meta["crop_xywh"], (WIDTH, HEIGHT))

    @cached_property
    def _video(self) -> bytes:
        """The bytes of the sample's MP4 file."""
        return bytes(self._read_field(self._sample.entries["video.mp4"]))

    @cached_property
    def _decoded_frames(self) -> np.ndarray:
        """All frames of the sample's video, including any padding."""
        return whole_video(self._video)

    def _read_field(self, entry: Entry, layer: str = BASE_LAYER) -> Any:
        """Read and decode one field of the sample from the tar of ``layer``."""
        try:
            return read_stored_field(tar_path(self._root, self._sample.block, layer), entry)
        except DamageError as error:
            self._read_error = error
            raise
