# A tiny model that goes through SkyReels-A1's training stages in minutes on a CPU. It generates only low-resolution frames.
extends: demo
train:
  model:
    scratch: {num_layers: 1, num_attention_heads: 1, attention_head_dim: 96, guider_channels: 32, snr_shift: 300}
  data: {keep_shrunk: true, threads: 1, prefetch_mib: 32}
  weight: {variant: landmarks}
  optimizer: {muon: true}
  ema: {decay: 0.0}
  checkpoint: {every: 1000}
  validation: {every: 10000, timesteps: [900], video_steps: 2, guidance: 1.0}
  stages:
    # This stage replaces the pretraining of CogVideoX-5B, so it sees neither landmarks nor face tokens.
    - name: base
      steps: 400
      lr: 6.0e-3
      warmup_steps: 30
      decay_share: 0.5
      trainable: ['transformer\.']
      landmark_dropout: 1.0
      face_dropout: 1.0
    - name: motion
      steps: 500
      lr: 8.0e-3
      decay_share: 0.5
      trainable: ['transformer\.patch_embed\.proj\.']
    - name: identity
      steps: 100
      lr: 3.0e-4
      decay_share: 0.5
      trainable: ['face\.']
    - name: joint
      steps: 1000
      lr: 8.0e-3
      warmup_steps: 30
      decay_share: 0.5
      # The projector's first layer has nine tenths of all weights, and would slow each step down.
      trainable: ['guider\.', 'transformer\.transformer_blocks\.', 'face\.2\.']
      landmarks: rendered
animate:
  steps: 2
  motion: relative
