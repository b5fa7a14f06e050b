"""How well the measure ``acoustics`` finds music, noise and narrow bandwidth under real speech.

    python -m bench.acoustics FOLDER
    python -m bench.acoustics OTHER_FOLDER --fit

A folder has audio or video files in ``speech/``, ``music/`` and ``noise/``. Only those in ``music/`` may have music.
``--fit`` writes a new version of the weights, so give it other speakers, pieces and noises than you measure on.

The recorded result has nothing that version 1 was fitted on: videos of other makers, 46 other sounds of Debian's
lincity-ng-data, and 27 pieces of asc-music, asterisk-moh-opsound, lincity-ng-data and singularity-music.
"""

import argparse
from collections import defaultdict
from collections.abc import Iterator
from itertools import islice
from pathlib import Path

import av
import numpy as np
from scipy import fft

from bench.fitting.refitting import add_source_option, choose_newest, store_version
from faceloom.curation.audio.acoustics import measure_bandwidth_hz, measure_snr_db
from faceloom.curation.audio.music import compute_music_features, read_weights, score_music
from faceloom.curation.audio.speech import SOUND_RATE
from faceloom.curation.audio.stored_music import MAX_REFERENCE_MUSIC_SCORE, MIN_MUSIC_SCORE

RECORDED_PAIRS, SYNTHETIC_PAIRS, EPOCHS, BATCH = 5000, 1000, 30, 100
_KINDS = "speech", "music", "noise"


def read_audio(path: Path) -> np.ndarray:
    """The first minute, float32 ``[N]``."""
    resampler = av.AudioResampler("flt", "mono", SOUND_RATE, SOUND_RATE)
    with av.open(str(path)) as file:
        seconds = (each.to_ndarray()[0] for frame in file.decode(audio=0) for each in resampler.resample(frame))
        return np.concatenate([*islice(seconds, 60)])


def mix(voice: np.ndarray, other: np.ndarray, below_db: float) -> np.ndarray:
    """``voice``, with ``other`` so far below it."""
    return np.asarray(voice + other * voice.std() / (other.std() + 1e-9) * 10 ** (-below_db / 20), np.float32)


def apply_filter(audio: np.ndarray, gains: np.ndarray) -> np.ndarray:
    """``audio[N]`` with ``gains[N / 2 + 1]`` for its frequencies."""
    return np.asarray(fft.irfft(fft.rfft(audio) * gains.astype(np.complex64)))


class Mixer:
    """Draws sounds of so many ``seconds`` from ``folder``."""

    def __init__(self, folder: Path, seconds: int, seed: int = 0) -> None:
        self.sounds = {kind: [*map(read_audio, sorted((folder / kind).iterdir()))] for kind in _KINDS}
        self.random, self.length = np.random.default_rng(seed), seconds * SOUND_RATE
        self.hz = fft.rfftfreq(self.length, 1 / SOUND_RATE)

    def draw(self, kind: str, *, vary: bool = False) -> np.ndarray:
        """A piece of a recording. To ``vary`` it changes its speed and its timbre."""
        sound = self.sounds[kind][self.random.integers(len(self.sounds[kind]))]
        length = fft.next_fast_len(int(self.length * self.random.uniform(0.8, 1.25)), True) if vary else self.length
        start = self.random.integers(max(1, len(sound) - length))
        # Mirrored if it is too short, because a loop would be a beat.
        piece = np.pad(sound[start : start + length], (0, max(0, length - len(sound))), "reflect")
        if not vary:
            return piece
        spectrum = fft.rfft(piece)[: len(self.hz)]
        return np.asarray(fft.irfft(spectrum * self._draw_timbre()[: len(spectrum)], self.length))

    def _draw_timbre(self) -> np.ndarray:
        gains = np.exp(self.random.normal(0, [1, 0.7, 0.5, 0.5, 0.5, 0.7]))
        return np.asarray(np.interp(self.hz, [50, 120, 300, 800, 2000, 6000], gains), np.float32)

    def draw_hiss(self) -> np.ndarray:
        """Steady noise between white and brown."""
        white = self.random.standard_normal(self.length, np.float32)
        return apply_filter(white, (self.hz + 100) ** -self.random.random())

    def draw_hum(self) -> np.ndarray:
        """The harmonics of the mains, or of a motor."""
        hz = self.random.choice([50, 60, 100, 120, self.random.uniform(30, 400)]) * self.random.normal(1, 0.002)
        orders = np.arange(1, min(self.random.choice([2, 4, 10, 40]), int(7000 / hz)))
        spectrum = np.zeros(2049, complex)
        spectrum[orders] = self.random.normal(size=(len(orders), 2)) @ [1, 1j] / orders ** self.random.uniform(0, 2)
        return np.asarray(fft.irfft(spectrum)[(np.arange(self.length) * (4096 * hz / SOUND_RATE)).astype(int) % 4096])

    def draw_tune(self) -> np.ndarray:
        """One dry melody, maybe over a drone. Few recordings are so sparse, and it would pass for hum."""
        between = self.random.uniform
        times_s = np.arange(int(0.18 * 4 ** between() * SOUND_RATE), dtype=np.float32) / SOUND_RATE
        semitones = self.random.integers(13, size=(self.length // len(times_s) + 1, 1))
        phase = (2 * np.pi * 130 * 2 ** (between(0, 2) + semitones / 12)).astype(np.float32) * times_s
        notes = sum(between(0.3, 1) / order * np.sin(order * phase) for order in range(1, self.random.integers(2, 7)))
        tune = np.ravel(notes * np.exp(-between(0, 6) * times_s))[: self.length]
        return mix(tune, self.draw_hum(), between(-6, 6)) if between() < 0.5 else tune

    def reverberate(self, voice: np.ndarray, decay_s: float, below_db: float) -> np.ndarray:
        """``voice`` in a room whose echoes lose 60 dB in ``decay_s``."""
        decay = np.geomspace(1, 1e-3, int(decay_s * SOUND_RATE))
        room = (self.random.normal(size=len(decay)) * decay).astype(np.float32)
        return mix(voice, apply_filter(voice, fft.rfft(room, self.length)), below_db)

    def draw_pair(self, *, synthetic: bool) -> tuple[np.ndarray, np.ndarray]:
        """One recording without and with music."""
        chance, between = self.random.random, self.random.uniform
        voice = self.draw("speech" if chance() < 0.95 else "noise", vary=True)
        if chance() < 0.25:
            voice = self.reverberate(voice, between(0.2, 1.5), between(-3, 15))
        plain = voice
        for share, draw in (0.2, self.draw_hum), (0.2, self.draw_hiss), (0.25, lambda: self.draw("noise", vary=True)):
            if chance() < share:
                plain = mix(plain, draw(), between(3, 35))
        # Music that drowns in the noise would teach that noise is music.
        faintest_db = float(np.clip(measure_snr_db(plain), 5, 28))
        below_db = between(0, faintest_db) if chance() < 0.92 else between(-30, 0)
        if synthetic:
            return plain, mix(plain, self.draw_tune(), 0.6 * below_db)
        return plain, mix(plain, self.draw("music", vary=True), below_db)

    def list_cases(self) -> Iterator[tuple[str, np.ndarray]]:
        """Up to four pieces of each speaker under each condition."""
        for sound in self.sounds["speech"]:
            for start in range(0, len(sound) - self.length + 1, self.length)[:4]:
                voice = sound[start : start + self.length]
                yield "as recorded", voice
                others = {"music": self.draw("music"), "noise": self.draw("noise")}
                for name, other in (others | {"hiss": self.draw_hiss(), "hum": self.draw_hum()}).items():
                    yield from ((f"{name}, {db} dB below", mix(voice, other, db)) for db in (0, 10, 20))
                yield from ((f"reverberation, {s} s", self.reverberate(voice, s, 0)) for s in (0.5, 1.2))
                yield "cut off at 4 kHz", apply_filter(voice, self.hz < 4000)


def draw_examples(folder: Path, *, synthetic: bool) -> np.ndarray:
    """The cues of every other frame, ``[N, T, C]``. The odd examples have music."""
    mixer = Mixer(folder, 4, seed=int(synthetic))
    pairs = (mixer.draw_pair(synthetic=synthetic) for _ in range(SYNTHETIC_PAIRS if synthetic else RECORDED_PAIRS))
    return np.stack([compute_music_features(each)[::2].copy() for pair in pairs for each in pair])


def fit(cues: np.ndarray, file: Path) -> None:
    """Train the network on the result of :func:`draw_examples`, and store its weights in ``file``."""
    import torch

    torch.manual_seed(0)
    mean, spread = (each(cues, axis=(0, 1), dtype=float).astype(np.float32) for each in (np.mean, np.std))
    inputs = torch.from_numpy((cues - mean) / spread)
    layers = torch.nn.Linear(cues.shape[2], 24), torch.nn.Linear(24, 12), torch.nn.Linear(12, 1)
    optimiser = torch.optim.AdamW(torch.nn.ModuleList(layers).parameters(), weight_decay=0.1)
    schedule = torch.optim.lr_scheduler.OneCycleLR(optimiser, 0.01, total_steps=EPOCHS * len(cues) // BATCH)
    for rows in torch.cat([torch.randperm(len(cues)) for _ in range(EPOCHS)]).split(BATCH):
        # An offset for each example keeps the network from knowing speakers by their timbre.
        batch = inputs[rows] + 0.2 * torch.randn(BATCH, 1, cues.shape[2])
        logits = layers[2](layers[1](layers[0](batch).relu().mean(dim=1)).relu())[:, 0]
        optimiser.zero_grad()
        torch.autograd.backward(torch.nn.functional.binary_cross_entropy_with_logits(logits, (rows % 2).float()))
        optimiser.step()
        schedule.step()
    frame, clip, score = (torch.vstack([each.weight.T, each.bias]).detach().numpy() for each in layers)
    frame[:-1] /= spread[:, None]
    frame[-1] -= mean @ frame[:-1]
    np.savez(file, frame=frame.astype(np.float16), clip=clip.astype(np.float16), score=score.astype(np.float16))


def report(mixer: Mixer) -> None:
    """Print a row for each condition."""
    weights, found = read_weights(choose_newest().locate("music")), defaultdict(list)
    for name, audio in mixer.list_cases():
        found[name].append((score_music(audio, weights), measure_snr_db(audio), measure_bandwidth_hz(audio)))
    print("| speech | clips | has music | no voice reference | snr_db: p10, p50, p90 | bandwidth below 4.5 kHz |")
    for name, rows in found.items():
        music, snr_db, hz = np.array(rows).T
        counts = f"{len(rows)} | {sum(music > MIN_MUSIC_SCORE)} | {sum(music > MAX_REFERENCE_MUSIC_SCORE)}"
        print(f"| {name} | {counts} | {np.percentile(snr_db, [10, 50, 90]).round()} | {sum(hz < 4500)} |")


def main() -> None:
    """Fit or measure."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("folder", type=Path)
    parser.add_argument("--fit", action="store_true")
    add_source_option(parser)
    options = parser.parse_args()
    if options.fit:
        cues = np.concatenate([draw_examples(options.folder, synthetic=each) for each in (False, True)])
        files = [file for kind in _KINDS for file in sorted((options.folder / kind).iterdir())]
        store_version("music", lambda path: fit(cues, path), files, options.sources)
    else:
        report(Mixer(options.folder, 5))


if __name__ == "__main__":
    main()
