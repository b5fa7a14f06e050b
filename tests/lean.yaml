# The config `demo` with the optional searches, measures and filters turned off. It is for the tests of everything else,
# which would spend most of their time in those. tests/lean.py has the same settings without those of `demo`.
extends: demo
curate:
  video: {piece_s: 0, decomb: false, vet: false}
  edits: {find: false, replays: false}
  census: {rest: false}
  character: {each: false, silhouettes: false, max_silhouette_share: null, max_passer_share: null}
  bystanders: {allow_small: false, allow_large: false}
  overlays: {find: false, probe: false, watermarks: false}
  occlusion: {max_occluded_share: 0.2, hands: true, skim: false}
  identity_check: {max_shift_cm: 0.42}
  quality: {max_held_s: null, max_clipped_share: null, min_contrast: null, max_colour_jump: null}
  copies: {keep: all}
  people: {find: false}
  motion: {min_lip_gap_range_cm: 0.8, max_yaw_deg: 45, max_held_yaw_deg: null}
  crop: {max_outside_share: 0.1, min_headroom: 0.1, max_above_head: null}
  export: {framing: wide}
  voice: {find: false}
  sound: {own_turns: false, fix_sync: false, max_unfixed_ms: null}
  beside: {captions: false, metadata: false, downloads: false}
  weights: {covers: 1}
  sample_video: {crf: 14, preset: medium, quick: false, constant_qp: false}
  flow: {subtract_camera: false}
  face: {encoder: patches}
  run: {store_analysis: false}
  measures: {backlight: false, company: false, cover: false, picture: false, speaker: false}
