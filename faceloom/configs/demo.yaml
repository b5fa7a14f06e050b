# Settings that run on two CPU cores, without a GPU or a model hub. All other settings have their defaults.
# `faceloom demo` uses the sections `encode` and `train`, with fewer steps, to test the training stages.
curate:
  # These values suit the demo's video of a man at 176 x 144 px, a far lower resolution than real footage should have.
  # He tilts his head by up to 32 degrees.
  character:
    min_face_px: 40              # default 76; his face is 57 px high
  motion:
    max_roll_deg: 35             # default 30
  crop:
    max_upscale: 5.0             # default 1.5; a crop that is 96 px high is enlarged to 480 px
  window:
    most: 1                      # default: no practical limit; one sample per video
  # Optical flow is computed at a quarter of 720 px, which is about the resolution of the footage.
  flow:
    model: raft-small
    scale: 0.25
    iterations: 4
    device: cpu
  face:
    encoder: patches             # default siglip; raw pixels need no model
  run:
    block_clips: 4               # default: 8 or more; small blocks produce several shards to inspect
encode:
  codec: &codec
    codec: pixels                # default; a stand-in for CogVideoX's VAE that stores thumbnail videos and needs no weights
train:
  # This model is small enough for two cores and is not SkyReels-A1. It is a transformer of two layers that starts from random
  # weights. It sees thumbnails of 18 x 12 px of one man, and raw pixels instead of SigLIP's face tokens.
  dtype: fp32
  model:
    init: scratch
    scratch: {num_layers: 2, num_attention_heads: 2, attention_head_dim: 64, time_embed_dim: 128, text_embed_dim: 64,
              face_tokens: 9}
  codec: *codec
  data:
    face_tokens: patches
    shrink: 5
  reference:
    dropout: 0.1                 # default 0.05; dropping the reference image forces the model to use the landmarks
  batch: {size: 1, micro: 1}
  optimizer:
    weight_decay: 0.0
  parallel:
    activation_checkpointing: false
  ema:
    decay: 0.995                  # a batch of one is noisy
  metrics:
    every: 20
  validation:
    every: 1500                  # default 200; validation also runs before the first step and after each stage
    timesteps: [500, 900]
    videos: 1
    video_steps: 5
  stages:
    # This stage replaces the pretraining of CogVideoX-5B. It already uses landmarks, because it must finish in minutes.
    - name: base
      steps: 4500
      lr: 2.0e-3
      warmup_steps: 30
      decay_share: 0.5
      trainable: ['transformer\.']
      landmark_dropout: 0.1
      face_dropout: 1.0
    # The stages of SkyReels-A1 start here.
    - name: motion
      steps: 150
      lr: 5.0e-4
      decay_share: 1.0
      trainable: ['transformer\.patch_embed\.proj\.']
    # This stage learns little: there is only one man, so the face tokens carry no information.
    - name: identity
      steps: 60
      lr: 1.0e-4
      decay_share: 1.0
      trainable: ['face\.']
    - name: joint
      steps: 60
      lr: 1.0e-4
      decay_share: 1.0
      trainable: ['guider\.', 'transformer\.transformer_blocks\.', 'face\.']
      landmarks: rendered
animate:
  steps: 5
  guidance: 1.0
  motion: self
