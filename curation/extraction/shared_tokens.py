"""Share face tokens among the samples of one person in one shot, so that the face encoder runs once for all of them.

A sample that borrows tokens names the sample that computes them, its *token source*, in its ``meta.json``. The workers
finish a shot's samples in parallel, so the tokens are copied only where the samples meet: in the task that writes their
block. If the token source has failed, the first borrower computes its own tokens and becomes the source's *stand-in*.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import cache

from faceloom.curation.config import CurationConfig
from faceloom.curation.extraction.finish import FlowTools, sample_face
from faceloom.curation.face_tokens.encoder import FaceEncoder
from faceloom.shards.schema import EYES_OPEN_KEY, TOKENS_FROM_KEY, decode_field, encode_field
from faceloom.shards.video import decode_selected_frames

EncodedFields = Mapping[str, bytes]
"""The encoded fields of one sample, by file name."""
_TOKENS_FIELD = "face_tokens.npy"


def iter_samples_with_tokens(
    keys: Sequence[str], fetch: Callable[[str], EncodedFields], config: CurationConfig, planned: str | None
) -> Iterator[tuple[str, EncodedFields]]:
    """Yield the key and the fields of each sample of a block, with borrowed face tokens filled in.

    Only two samples are held in memory at a time. The face encoder is loaded only if a token source has failed, so that
    a later sample must take its place.

    Args:
        keys: The ids of the samples, in order.
        fetch: Returns the fields of a sample, given its id.
        planned: The fingerprint of the encoder with which the run was planned.

    Raises:
        UserError: If the encoder is needed and has another fingerprint.
    """
    config_without_flow = config.model_copy(update={"flow": config.flow.model_copy(update={"model": "none"})})
    load_tools = cache(lambda: FlowTools.for_worker(config_without_flow, planned))
    shared_tokens = SharedTokens(fetch, lambda: load_tools().encoder)
    for key in keys:
        yield key, shared_tokens.add_tokens(key, fetch(key))


class SharedTokens:
    """Fills in the borrowed face tokens of samples, which must be passed in order.

    Args:
        fetch: Returns the fields of an earlier sample that has its own tokens, given its id.
        get_encoder: Returns the face encoder. It is called only if a token source is missing.
    """

    def __init__(self, fetch: Callable[[str], EncodedFields], get_encoder: Callable[[], FaceEncoder | None]) -> None:
        self._fetch = fetch
        self._get_encoder = get_encoder
        self._token_sources: set[str] = set()
        """The ids of the samples so far that borrow no tokens."""
        self._stand_ins: dict[str, tuple[str, bytes]] = {}
        """For each missing token source, the id and the tokens of the sample that replaces it."""
        self._stand_in_has_open_eyes: dict[str, bool] = {}
        """For each missing token source, whether its stand-in shows open eyes."""

    def add_tokens(self, key: str, fields: EncodedFields) -> EncodedFields:
        """Return the fields of the sample ``key`` with its borrowed tokens added.

        A sample that borrows none is unchanged.

        If the token source is missing, its stand-in is used. The sample becomes the stand-in itself if there is none
        yet, or if it has open eyes and the present one does not.
        """
        meta = decode_field("meta.json", fields["meta.json"])
        if (token_source := meta.get(TOKENS_FROM_KEY)) is None:
            self._token_sources.add(key)
            return fields
        if token_source in self._token_sources:
            tokens = self._fetch(token_source)[_TOKENS_FIELD]
        elif token_source in self._stand_ins and (
            self._stand_in_has_open_eyes[token_source] or not meta[EYES_OPEN_KEY]
        ):
            meta[TOKENS_FROM_KEY], tokens = self._stand_ins[token_source]
        else:
            del meta[TOKENS_FROM_KEY]
            frames = decode_selected_frames(fields["video.mp4"], [meta["face_frame"]])
            face = sample_face(frames, meta, decode_field("landmarks.u16.npy", fields["landmarks.u16.npy"]))
            encoder = self._get_encoder()
            assert encoder is not None
            tokens = encode_field(_TOKENS_FIELD, encoder(face))
            self._stand_ins[token_source] = key, tokens
            self._stand_in_has_open_eyes[token_source] = meta[EYES_OPEN_KEY]
        return {**fields, _TOKENS_FIELD: tokens, "meta.json": encode_field("meta.json", meta)}
