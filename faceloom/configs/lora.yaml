# Fine-tunes the released SkyReels-A1 model with a LoRA adapter, on one 24 GB GPU or on several. To fine-tune a model from
# `faceloom export` instead, set model.init. Curation is the same as in skyreels_a1. The rank, learning rate and number of
# steps are a starting point, and have not been tuned on the full-size model.
extends: skyreels_a1
encode:
  landmarks:
    mode: first                  # Frame 0 is the portrait, as in `faceloom animate`, and the landmarks follow the real face.
train:
  model:
    init: Skywork/SkyReels-A1
  lora:
    rank: 32
  weight:
    variant: face                # Weight only the face's motion. The default, norm, is the paper's (docs/design/objective.md).
  batch:
    size: 8                      # This can be divided among 1, 2, 4 or 8 GPUs.
  checkpoint:
    every: 100
    keep: 5                      # Keep one per validation, so that you can export the best.
  validation:
    every: 100
    samples: 4
    videos: 1
  stages:
    - name: lora
      steps: 500
      lr: 1.0e-4
      warmup_steps: 20
      trainable: ['.*\.lora_']
      landmarks: rendered        # The model expects its own guider's encoding, whereas cached landmarks come from the VAE.
