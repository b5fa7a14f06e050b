# The preview is a small model that learns how lips and eyes move, in minutes on a CPU. A fixed 2D warp moves the head.
# It checks whether a dataset teaches lip motion, and does not indicate the quality of the full-size model.
#
# `faceloom demo` adds `model.scratch.warp: true`, which moves the lips by a geometric warp and learns only its strength.
# That variant follows the landmarks about as well after training on delayed ones, so it cannot check a dataset.
curate:
  flow: {model: none}
  face: {encoder: none}
encode:
  codec: &codec
    codec: pixels
train:
  dtype: fp32
  model:
    init: scratch
    scratch: {preview: true, num_layers: 1, num_attention_heads: 1, attention_head_dim: 48, time_embed_dim: 16,
              text_embed_dim: 16, face_tokens: 1, guider_channels: 16, snr_shift: 1.0e+9}
  codec: *codec
  data: {face_tokens: none, threads: 1, prefetch_mib: 32}
  reference: {dropout: 0.0}
  weight: {variant: landmarks}
  batch: {size: 2, micro: 2}
  optimizer: {muon: true, weight_decay: 0.0}
  parallel: {activation_checkpointing: false}
  checkpoint: {every: 1000}
  metrics: {every: 50}
  validation: {every: 10000, samples: 3, timesteps: [999], videos: 0, video_steps: 1, guidance: 1.0}
  stages:
    - name: joint
      steps: 800
      lr: 5.0e-3
      warmup_steps: 30
      decay_share: 0.6
      trainable: ['guider\.', 'transformer\.']
      landmarks: rendered
      face_dropout: 0.0
animate:
  steps: 1
  guidance: 1.0
