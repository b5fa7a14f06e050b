"""Read decoded videos with PyTorch's DataLoader: python examples/decode_video.py DATASET [DATASET ...]."""

import sys

from torch.utils.data import DataLoader

import faceloom

if __name__ == "__main__":
    samples = faceloom.open(sys.argv[1:]).torch(["video", "fps"])
    for batch in DataLoader(samples, batch_sampler=samples.sampler(2), num_workers=2):
        print(batch["video"].shape, batch["fps"].tolist())  # uint8 [B, T, H, W, 3]
