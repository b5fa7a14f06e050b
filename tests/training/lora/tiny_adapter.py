"""The settings and the held-out data of a tiny adapter run."""

from tests.training import tiny_runs

TINY = (
    *("codec.codec=pixels", "data.shrink=15", "data.face_tokens=patches", "data.prefetch_mib=16", "dtype=fp32"),
    *("metrics.every=1", "metrics.tensorboard=false", "validation.videos=0", "validation.timesteps=[500]"),
    *("lora.rank=4", "lora.alpha=8", "stages.lora.lr=0.01", "stages.lora.warmup_steps=0"),
)
LAST = "checkpoints/step-00000010"


def held_out(run):
    return [line["held_out"] for line in tiny_runs.metrics(run) if "held_out" in line]
