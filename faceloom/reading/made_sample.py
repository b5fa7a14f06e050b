"""The sample that :func:`faceloom.make_samples` yields, which belongs to no dataset."""

from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np

from faceloom.curation.audio.clip_speech import SPEECH_KEYS, describe_sample_speech
from faceloom.errors import UserError
from faceloom.reading.dataset import DEFAULT_FIELDS
from faceloom.reading.decoding import META_FIELD, SampleDecoder
from faceloom.reading.labelled_samples import STORED_META_KEYS
from faceloom.reading.notebook import NotebookSample
from faceloom.shards.schema import decode_field

_TEXT_KEYS = ("clip_id", "dataset", "source_key", "person_id", "licence", "caption", "prompt", "person", "person_name")
"""The texts that can be requested as fields. Only a dataset has captions and people, so the last four are empty."""


class MadeSample(NotebookSample):
    """A dictionary with the bytes of each stored field, such as ``video.mp4``.

    It prints as one line, and a notebook displays it as a playing video. :meth:`decode` gives its arrays and JSON as
    they are stored, and :meth:`torch` the inputs of a model.
    """

    texts: Mapping[str, str] | None = None
    """The text columns of the sample's row in the ledger, which hold its turns and its words."""

    @property
    def clip_id(self) -> str | None:
        """The sample's id, which ``meta.json`` holds, or None if that field was removed."""
        return str(decode_field(META_FIELD, self[META_FIELD])["clip_id"]) if META_FIELD in self else None

    def decode(self) -> NotebookSample:
        """Return a copy in which arrays and JSON are decoded, with the sample's id under ``__key__``."""
        return NotebookSample(__key__=self.clip_id, **super().decode())

    def torch(self, fields: Sequence[str] | None = None, *, audio_rate: int = 16_000) -> dict[str, Any]:
        """Return the tensors that :meth:`faceloom.Dataset.torch` would return for this sample.

        Args:
            fields: The fields to decode. The default is ``video``, ``landmarks``, ``valid`` and ``prompt``.
            audio_rate: The sample rate of ``audio``, in Hz.

        Raises:
            UserError: If the sample has no such field.
        """
        fields = DEFAULT_FIELDS if fields is None else [fields] if isinstance(fields, str) else fields
        name = f"the sample {self.clip_id}"
        keys = dict.fromkeys((*_TEXT_KEYS, *SPEECH_KEYS), "") | STORED_META_KEYS
        decoder = SampleDecoder(name, fields, list(self), keys, audio_rate)
        if missing_fields := [field for field in decoder.stored if field not in self]:
            raise UserError(f"{name} has no field {missing_fields[0]!r}; it has: {', '.join(self)}")

        sample = self.decode()
        if not decoder.keys.keys().isdisjoint(SPEECH_KEYS):
            sample[META_FIELD] |= describe_sample_speech(sample[META_FIELD], self.texts or {})

        # The decoded arrays are read-only views of the bytes, which a tensor must not share.
        return decoder({key: value.copy() if isinstance(value, np.ndarray) else value for key, value in sample.items()})
