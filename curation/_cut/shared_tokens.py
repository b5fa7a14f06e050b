"""Gives the samples of one person in one shot the face tokens of the first, so that the encoder runs once for them all.

Flow workers take a shot's samples side by side. So the tokens are handed on where the samples meet: in the block's writer.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import cache

from faceloom.curation._cut.finish import FlowTools, sample_face
from faceloom.curation.config import CurationConfig
from faceloom.curation.face_tokens._face_tokens import FaceEncoder
from faceloom.shards.schema import _EYES_OPEN_KEY, _TOKENS_FROM_KEY, decode_field, encode_field
from faceloom.shards.video import _decode_selected_frames

EncodedFields = Mapping[str, bytes]
_TOKENS = "face_tokens.npy"


def iter_samples_with_tokens(
    keys: Sequence[str], fetch: Callable[[str], EncodedFields], config: CurationConfig, planned: str | None
) -> Iterator[tuple[str, EncodedFields]]:
    """The samples ``keys`` of a block, in order, each with the tokens that it borrows. Holds two samples at a time.

    If the first sample of a shot has failed, the next takes its place. Only then is the encoder loaded, which raises
    :class:`UserError` unless it has the fingerprint ``planned``.
    """
    without_flow = config.model_copy(update={"flow": config.flow.model_copy(update={"model": "none"})})
    tools = cache(lambda: FlowTools.for_worker(without_flow, planned))
    tokens = SharedTokens(fetch, lambda: tools().encoder)
    for key in keys:
        yield key, tokens.add_tokens(key, fetch(key))


class SharedTokens:
    """Hands tokens on among samples that come in order. ``fetch`` gives an earlier sample that has its own."""

    def __init__(self, fetch: Callable[[str], EncodedFields], get_encoder: Callable[[], FaceEncoder | None]) -> None:
        self._fetch = fetch
        self._get_encoder = get_encoder
        self._lenders: set[str] = set()
        self._stand_ins: dict[str, tuple[str, bytes]] = {}
        self._eyes_open: dict[str, bool] = {}  # of each lender's stand-in

    def add_tokens(self, key: str, fields: EncodedFields) -> EncodedFields:
        """Add the tokens that the sample ``key`` borrows."""
        meta = decode_field("meta.json", fields["meta.json"])
        if (lender := meta.get(_TOKENS_FROM_KEY)) is None:
            self._lenders.add(key)
            return fields
        if lender in self._lenders:
            tokens = self._fetch(lender)[_TOKENS]
        elif lender in self._stand_ins and (self._eyes_open[lender] or not meta[_EYES_OPEN_KEY]):
            meta[_TOKENS_FROM_KEY], tokens = self._stand_ins[lender]
        else:
            del meta[_TOKENS_FROM_KEY]
            frames = _decode_selected_frames(fields["video.mp4"], [meta["face_frame"]])
            face = sample_face(frames, meta, decode_field("landmarks.u16.npy", fields["landmarks.u16.npy"]))
            encoder = self._get_encoder()
            assert encoder is not None
            tokens = encode_field(_TOKENS, encoder(face))
            self._stand_ins[lender] = key, tokens
            self._eyes_open[lender] = meta.get(_EYES_OPEN_KEY, True)
        return {**fields, _TOKENS: tokens, "meta.json": encode_field("meta.json", meta)}
