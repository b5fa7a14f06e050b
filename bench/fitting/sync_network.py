"""Train the network that compares mouth landmarks with audio.

    python -m bench.sync_network FOLDER ... [--cache FOLDER] [--out FILE] [--write]

Each video should show one person who talks in their own voice. No labels are needed: a third of a second of mouth motion
must pick out its own audio among other moments of that audio, and among other videos. Published videos are often out of
sync, so each one's offset is estimated, first with the linear model and then with the network.

The part of a file's name before ``__`` is its maker. A fifth of the makers are left out of the training, and give the two
factors that turn the network's matches into evidence. Judge the result on other videos, with ``bench.sync_shots``.
"""

import argparse
import zlib
from collections.abc import Sequence
from pathlib import Path

import cv2
import numpy as np
import torch
from torch import Tensor, nn
from torch.nn import functional

from bench.audio.sync import Video, load_videos
from bench.fitting.refitting import add_source_option, store_version
from bench.fitting.sync_examples import Talk, draw_example
from faceloom.curation.audio.lip_sync import MAX_STEPS, STEPS_PER_S, LipSync
from faceloom.curation.audio.recording_sync import (
    DELAY_PRIOR,
    MATCH_VARIANCE,
    USUAL_LEVEL,
    SyncEvidence,
    SyncModel,
    measure_evidence,
)
from faceloom.curation.audio.speech import SPEECH_FILE
from faceloom.curation.audio.sync_network import DILATIONS, MOUTH_SIZE, NUM_BANDS, SyncNetwork
from faceloom.curation.config import CurationConfig
from faceloom.curation.planning.model_files import census_weights

FPS = 25
_CHANNELS = 64
_EMBEDDING_SIZE = 16
_BATCH_SIZE = 32
_CHUNK_STEPS = 8
"""The length of the pieces that are matched, at the 25 steps per second of training."""
_LOGIT_SCALE = 10.0


class Tower(nn.Module):
    """The trainable form of :meth:`SyncNetwork.run_tower`, on every second step."""

    def __init__(self, num_inputs: int) -> None:
        super().__init__()
        self.first = nn.Conv1d(num_inputs, _CHANNELS, 3)
        self.blocks = nn.ModuleList(nn.Conv1d(_CHANNELS, _CHANNELS, 3, dilation=step) for step in DILATIONS)
        self.last = nn.Conv1d(_CHANNELS, _EMBEDDING_SIZE, 1)

    def forward(self, features: Tensor) -> Tensor:
        """Map ``[B, N + CONTEXT_STEPS, C]`` to ``[B, N, K]``."""
        hidden = self.first(features.transpose(1, 2))
        for block, dilation in zip(self.blocks, DILATIONS, strict=True):
            hidden = hidden[..., dilation:-dilation] + block(functional.dropout1d(hidden.relu(), 0.1, self.training))
        values: Tensor = self.last(hidden.relu()).transpose(1, 2)
        return values / torch.sqrt(1 + values.square().mean(dim=2, keepdim=True))


def main() -> None:
    """Train, and write the weights."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("folders", nargs="+", type=Path)
    parser.add_argument("--cache", type=Path, help="folder in which the tracked videos are kept for the next run")
    parser.add_argument("--steps", type=int, default=10_000)
    parser.add_argument("--out", type=Path, help="file to write the weights to")
    parser.add_argument("--write", action="store_true", help="store them as a new version of the weights")
    add_source_option(parser)
    args = parser.parse_args()
    cv2.setNumThreads(1)
    torch.set_num_threads(1)

    by_file = {folder / video.name: video for folder in args.folders for video in load_videos(folder, args.cache, FPS)}
    held_out = [video for video in by_file.values() if is_held_out(video)]
    talks = [Talk.from_video(video) for video in by_file.values() if not is_held_out(video)]
    print(f"training on {len(talks)} videos, {sum(talk.duration_s for talk in talks) / 60:.0f} minutes", flush=True)
    tensors = calibrate(train(talks, args.steps), held_out).tensors

    def write(path: Path) -> None:
        np.savez_compressed(
            path, allow_pickle=False, **{name: value.astype(np.float16) for name, value in tensors.items()}
        )

    if args.out:
        write(args.out)
    if args.write:
        store_version("sync_network", write, by_file, args.sources, [*census_weights(CurationConfig()), SPEECH_FILE])


def is_held_out(video: Video) -> bool:
    """Return whether a video's maker is among the fifth that is not trained on."""
    return zlib.crc32(video.name.partition("__")[0].encode()) % 5 == 0


def train(talks: Sequence[Talk], num_steps: int) -> SyncNetwork:
    """Train both towers. The talks' offsets are estimated anew after each third of the steps."""
    torch.manual_seed(0)
    random = np.random.default_rng(0)
    towers = nn.ModuleDict({"mouth": Tower(MOUTH_SIZE), "audio": Tower(2 * NUM_BANDS)})
    optimizer = torch.optim.AdamW(towers.parameters(), weight_decay=0.05)
    schedule = torch.optim.lr_scheduler.OneCycleLR(optimizer, 4e-3, total_steps=num_steps, pct_start=0.1)
    linear_offsets_s, levels = _fit_talks(LipSync.read(), talks)
    offsets_s = linear_offsets_s
    for steps in np.array_split(np.arange(num_steps), 3):
        # A video that matches far worse than most is probably dubbed, or shows somebody who only listens.
        weights = np.clip(2 * levels / np.median(levels), 0, 1) ** 2 * [min(talk.speech_s, 20) for talk in talks]
        losses = []
        for _ in steps:
            chosen = random.choice(len(talks), _BATCH_SIZE, p=weights / weights.sum())
            examples = [draw_example(talks[index], offsets_s[index], talks, random) for index in chosen]
            mouths, spectra = (torch.from_numpy(np.stack(column)) for column in zip(*examples, strict=True))
            loss = compute_loss(towers["mouth"](mouths), towers["audio"](spectra))
            optimizer.zero_grad()
            torch.autograd.backward(loss)
            optimizer.step()
            schedule.step()
            losses.append(loss.item())
        print(f"step {steps[-1] + 1}: loss {np.mean(losses[-200:]):.3f}", flush=True)
        tensors = {name: tensor.numpy().copy() for name, tensor in towers.state_dict().items()}
        network = SyncNetwork(tensors | {"match_scale": np.array(0.25), "precision": np.array(1.0)})

        # Nothing else holds the network's zero in place. That of the linear model agrees with the parting of lips.
        offsets_s, levels = _fit_talks(network, talks)
        offsets_s -= np.clip(offsets_s - linear_offsets_s, -0.04, 0.04).mean()
    return network


def compute_loss(mouths: Tensor, audio: Tensor) -> Tensor:
    """Return the contrastive loss of embeddings ``[B, N, K]``. A match that is one step off counts too, but less."""
    batch_size = len(mouths)
    chunks = mouths.reshape(batch_size, -1, _CHUNK_STEPS * _EMBEDDING_SIZE)
    candidates = audio.unfold(1, _CHUNK_STEPS, 1).transpose(2, 3).flatten(2) * _LOGIT_SCALE / chunks.shape[2]
    own = chunks @ candidates.transpose(1, 2)
    others = torch.einsum("anf,bmf->anbm", chunks, candidates[:, ::_CHUNK_STEPS])
    others = others.masked_fill(torch.eye(batch_size, dtype=torch.bool)[:, None, :, None], -torch.inf).flatten(2)
    distances = (torch.arange(own.shape[2]) - _CHUNK_STEPS * torch.arange(own.shape[1])[:, None]).abs()
    right = (own - 1.5 * distances).masked_fill(distances > 1, -torch.inf)
    return (torch.cat([own, others], dim=2).logsumexp(dim=2) - right.logsumexp(dim=2)).mean()


def calibrate(network: SyncNetwork, videos: Sequence[Video]) -> SyncNetwork:
    """Choose the network's two factors, so that matches have the usual level and the variance that the decision assumes."""
    level = np.median([_find_best_delay(network, video)[1] for video in videos])
    strangers = [measure_whole(network, video, videos[index - 1]) for index, video in enumerate(videos)]

    # The matches of neighbouring sections are correlated, so take the variance of sums over four.
    pieces = [(each, np.arange(0, len(each.times_s), 4)) for each in strangers]
    squares = sum((np.add.reduceat(each.matches, starts) ** 2).mean(axis=1).sum() for each, starts in pieces)
    factor = USUAL_LEVEL / level
    variance = factor**2 * squares / sum(each.weights_s.sum() for each in strangers)
    factors = {"match_scale": factor * network.tensors["match_scale"], "precision": MATCH_VARIANCE / variance}
    print(f"from {len(videos)} other videos: {factors}")
    return SyncNetwork({**network.tensors, **{name: np.array(value) for name, value in factors.items()}})


def measure_whole(model: SyncModel, video: Video, voice: Video | None = None) -> SyncEvidence:
    """Compare a whole video's mouth with its own audio, or with that of ``voice``."""
    return measure_evidence(model, video.mouths, video.times_s, (voice or video).sound[: len(video.sound)])


def _fit_talks(model: SyncModel, talks: Sequence[Talk]) -> np.ndarray:
    """Return both values of :func:`_find_best_delay` for N talks, ``[2, N]``."""
    return np.array([_find_best_delay(model, talk.video) for talk in talks]).T


def _find_best_delay(model: SyncModel, video: Video) -> tuple[float, float]:
    """Return by how many seconds a video's lips come later than its audio, and their mean match at that delay."""
    evidence = measure_whole(model, video)
    matches = evidence.matches.sum(axis=0)
    best = int((USUAL_LEVEL / MATCH_VARIANCE * matches + np.log(DELAY_PRIOR)).argmax())
    return (best - MAX_STEPS) / STEPS_PER_S, float(matches[best] / max(evidence.weights_s.sum(), 1e-3))


if __name__ == "__main__":
    main()
