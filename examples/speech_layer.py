"""Speech features for each frame: faceloom add DIR examples/speech_layer.py:Speech."""

import torch
from transformers import Wav2Vec2Model

from faceloom import Layer, Window


class Speech(Layer):
    """Stores a hidden state of wav2vec2, resampled to one row per frame."""

    hidden: int = 12
    """The transformer block whose output is stored, from 1 to 12."""

    arrays = {"features": ("float16", ("frames", 768), "wav2vec2 features")}
    uses_gpu = True
    memory_gib = 1.0

    def load(self, device: str) -> Wav2Vec2Model:
        """Load the model, once per worker."""
        return Wav2Vec2Model.from_pretrained("facebook/wav2vec2-base-960h").to(device)

    @torch.no_grad()
    def __call__(self, window: Window) -> dict[str, torch.Tensor] | None:
        """Encode one sample's audio, or skip a sample that has none."""
        if (audio := window.audio()) is None:
            return None
        wave = torch.from_numpy((audio - audio.mean()) / (audio.var() + 1e-7) ** 0.5).to(self.loaded.device)
        rows = self.loaded(wave[None], output_hidden_states=True).hidden_states[self.hidden]
        return {"features": torch.nn.functional.interpolate(rows.mT, window.length, mode="linear")[0].T}
