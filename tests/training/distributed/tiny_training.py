"""Train a tiny model on any number of ranks, and read its whole state."""

import re

import torch
from diffusers import CogVideoXTransformer3DModel
from torch import Tensor, nn

from faceloom.training.config import ParallelConfig
from faceloom.training.distributed.parallel import World, accumulation, clip_grad_norm
from faceloom.training.distributed.state import parameter_name

SAMPLES = 8
STEPS = 3
CLIP = 0.01
PLAIN = ParallelConfig(activation_checkpointing=False)
JOINT = re.compile(r"transformer\.transformer_blocks|face\.")


class TinyPortrait(nn.Module):
    """The shape of the portrait model: a projector of face tokens, and a CogVideoX transformer of two blocks."""

    def __init__(self, seed: int = 0) -> None:
        super().__init__()
        with torch.random.fork_rng():
            torch.manual_seed(seed)
            self.transformer = CogVideoXTransformer3DModel(
                num_attention_heads=2,
                attention_head_dim=8,
                in_channels=6,
                out_channels=2,
                time_embed_dim=8,
                text_embed_dim=12,
                num_layers=2,
                sample_width=4,
                sample_height=4,
                sample_frames=5,
                max_text_seq_length=3,
                use_rotary_positional_embeddings=True,
                use_learned_positional_embeddings=True,
            )
            self.face = nn.Sequential(nn.Linear(5, 7), nn.SiLU(), nn.Linear(7, 12))

    def forward(self, noisy: Tensor, timestep: Tensor, face_tokens: Tensor) -> Tensor:
        angles = torch.linspace(0, 3, 2 * 2 * 2 * 8).reshape(8, 8)
        rotary = (angles.cos(), angles.sin())
        return self.transformer(noisy, self.face(face_tokens), timestep, image_rotary_emb=rotary, return_dict=False)[0]


def tiny_model(trainable: re.Pattern[str], seed: int = 0) -> TinyPortrait:
    model = TinyPortrait(seed)
    for name, parameter in model.named_parameters():
        parameter.requires_grad_(bool(trainable.match(name)))
    return model


def samples() -> dict[str, Tensor]:
    generator = torch.Generator().manual_seed(1)
    return {
        "noisy": torch.randn(SAMPLES, 2, 6, 4, 4, generator=generator),
        "timestep": torch.arange(SAMPLES) * 100,
        "face_tokens": torch.randn(SAMPLES, 3, 5, generator=generator),
        "target": torch.randn(SAMPLES, 2, 2, 4, 4, generator=generator),
    }


def train(
    model: nn.Module, optimizer: torch.optim.Optimizer, world: World, micro: int, steps: int = STEPS
) -> tuple[list[float], list[float]]:
    """Losses of all samples, and gradient norms, of ``steps`` steps on the same global batch."""
    batch = samples()
    share = SAMPLES // world.world
    losses, norms = [], []
    for _ in range(steps):
        loss_sum = torch.zeros(())
        for first in range(0, share, micro):
            rows = slice(world.rank * share + first, world.rank * share + first + micro)
            with accumulation(model, last=first + micro == share):
                velocity = model(batch["noisy"][rows], batch["timestep"][rows], batch["face_tokens"][rows])
                loss = (velocity.float() - batch["target"][rows]).square().mean()
                (loss * micro / share).backward()
            loss_sum += loss.detach() * micro / SAMPLES
        torch.distributed.all_reduce(loss_sum)
        norms.append(float(clip_grad_norm(model.parameters(), CLIP)))
        optimizer.step()
        optimizer.zero_grad()
        losses.append(float(loss_sum))
    return losses, norms


def whole_parameters(model: nn.Module) -> dict[str, Tensor]:
    whole = {}
    for name, parameter in model.named_parameters():
        value = parameter.detach()
        whole[parameter_name(name)] = value.full_tensor() if hasattr(value, "full_tensor") else value.clone()
    return whole


def adam(model: nn.Module) -> torch.optim.Optimizer:
    return torch.optim.AdamW([p for p in model.parameters() if p.requires_grad], lr=1e-2)
