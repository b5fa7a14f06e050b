"""Train on latents, in an order that can be resumed exactly: python examples/train_loop.py DATASET."""

import sys

from faceloom.shards.loader import Loader, resume
from faceloom.shards.plan import DatasetShape, Plan
from faceloom.shards.reader import ShardedDataset

checkpoint = None  # what your last run saved
state = checkpoint["loader"] if checkpoint else None

fields = ["latents/video_moments.safetensors", "face_tokens.npy", "flow.npy"]
dataset = ShardedDataset(sys.argv[1], fields, resuming=state)
plan = Plan([DatasetShape(dataset.digest, dataset.shard_sizes)], seed=0, fixed_windows=False)
consumed = resume(state, plan) if state else 0

# Every rank passes its own rank, and gets its share of each global batch.
with Loader([dataset], plan, global_batch=2, rank=0, world=1, consumed=consumed) as loader:
    for step, batch in enumerate(loader):
        print(step, batch["__key__"], batch["latents/video_moments.safetensors"].shape)  # your training step
        checkpoint = {"loader": loader.state()}
        if step == 2:  # epochs follow each other without end
            break
