"""Train on latents, in an order that can be resumed exactly: python examples/train_loop.py DATASET [DATASET ...]."""

import sys

import faceloom

state = None  # To resume, use the state that your last run saved.

datasets = faceloom.open(sys.argv[1:])  # weights=[3, 1] would draw three quarters from the first of two
fields = ["latents/video_moments.safetensors", "face_tokens", "flow", "prompt"]

# Under torchrun, every rank gets its part of each global batch.
with datasets.loader(fields, global_batch=2, state=state) as loader:
    for step, batch in enumerate(loader):
        print(step, batch["__key__"], batch["latents/video_moments.safetensors"].shape)  # your training step
        state = loader.state()  # Save this with your checkpoint.
        if step == 2:  # The loader never ends.
            break
