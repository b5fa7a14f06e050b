# For the data of released versions: as quick and as small as can be. An unfinished run knows them, so they cannot change.
curate:
  character: {min_face_px: 40}
  motion: {min_head_range_deg: 1.0}
  crop: {max_upscale: 5.0}
  census: {tiles: 1}
  window: {min_frames: 6}
  sample_video: {crf: 51, preset: veryfast}
  flow: {model: raft-small, scale: 0.2, iterations: 2, device: cpu}
  run: {block_clips: 1, face: {workers: 1}, flow: {workers: 1}}
encode:
  run: {workers: 1}
train:
  dtype: fp32
  model:
    init: scratch
    scratch: {num_layers: 1, num_attention_heads: 1, attention_head_dim: 16, time_embed_dim: 16, text_embed_dim: 8, face_tokens: 9}
  codec: {codec: pixels}
  data: {shrink: 15, face_tokens: patches, prefetch_mib: 16}
  batch: {size: 2, micro: 1}
  checkpoint: {every: 1000, keep: 2}
  metrics: {every: 1, tensorboard: false}
  ema: {decay: 0.9}
  stages:
    - {name: motion, steps: 8, lr: 1.0e-3, trainable: ['transformer\.proj_out\.']}
animate:
  steps: 2
  load: {device: cpu}
  video: {preset: ultrafast}
  batch: {workers: 1}
