"""The operations of a build's networks. A multiplication with its addition counts as two; tests count them with torch."""

from dataclasses import dataclass

from faceloom.curation.flow._flow import RAFT_MULTIPLE, STRIDE, FlowConfig, _round_up_raft_side
from faceloom.curation.measure._transcript import CPU_MODEL, GPU_MODEL
from faceloom.shards.schema import FACE_DIM, FACE_TOKENS, FRAMES, HEIGHT, WIDTH


@dataclass(frozen=True)
class OperationCounts:
    """FLOP in ``convolutions`` and in matrix ``products``, and the bytes that are ``moved`` where memory sets the pace."""

    convolutions: float = 0.0
    products: float = 0.0
    moved: float = 0.0

    @property
    def flop(self) -> float:
        """Of both kinds."""
        return self.convolutions + self.products


@dataclass(frozen=True)
class _Raft:
    """What a cell of 8×8 px takes in each frame, in each pair, and in each iteration of a pair."""

    convolutions: tuple[int, int, int]
    moved: tuple[int, int, int]
    features: int


_RAFTS = {
    "raft-large": _Raft((8_697_856, 9_582_592, 5_351_936), (180_200, 206_700, 77_300), 256),
    "raft-small": _Raft((398_080, 404_224, 1_751_680), (91_300, 64_400, 36_600), 128),
}
_PYRAMID_BYTES = 14.6
"""Moved to scale and pool the correlation of two cells."""
WHISPER_DIMENSIONS = {CPU_MODEL: (768, 12, 12), GPU_MODEL: (1280, 32, 4)}
"""The width, and the layers of encoder and decoder."""
_AUDIO_STEPS = 1500
_VOCABULARY = 51_866


def count_raft_operations(config: FlowConfig, width: int = WIDTH, frames: int = FRAMES) -> OperationCounts:
    """For a sample with so many ``frames`` of its own, whose picture is ``width`` px wide."""
    if config.model == "none":
        return OperationCounts()
    network = _RAFTS[config.model.removesuffix("-torchvision")]
    cells = (
        _round_up_raft_side(round(width * config.scale))
        * _round_up_raft_side(round(HEIGHT * config.scale))
        // RAFT_MULTIPLE**2
    )
    pairs = 1 + sum(at % STRIDE % config.every == 0 for at in range(frames - 2))
    times = pairs + 1, pairs, pairs * config.iterations
    convolutions, moved = (
        cells * sum(count * each for count, each in zip(times, amounts, strict=True))
        for amounts in (network.convolutions, network.moved)
    )
    correlations = pairs * cells**2
    return OperationCounts(convolutions, 2 * network.features * correlations, moved + _PYRAMID_BYTES * correlations)


def count_siglip_operations() -> OperationCounts:
    """The layers of the paper's SigLIP, for one face."""
    return OperationCounts(products=27 * _layer(FACE_TOKENS, FACE_DIM, 4304))


def count_whisper_operations(model: str, tokens: float) -> OperationCounts:
    """The layers of one of :data:`WHISPER_DIMENSIONS`, for up to 30 s of audio in which it finds so many ``tokens``."""
    width, encoding, decoding = WHISPER_DIMENSIONS[model]
    once = encoding * _layer(_AUDIO_STEPS, width, 4 * width) + decoding * 4 * _AUDIO_STEPS * width**2
    # Each token reads the decoder's weights, and the keys and values of the audio, as float32.
    read = tokens * width * (decoding * (14 * width + 2 * _AUDIO_STEPS) + _VOCABULARY)
    return OperationCounts(products=once + 2 * read, moved=4 * read)


def _layer(tokens: int, width: int, hidden: int) -> int:
    """A transformer's four projections, its attention and its two further layers."""
    return 2 * tokens * width * (4 * width + 2 * tokens + 2 * hidden)
