# The thresholds and models of that release's builds.
extends: quick
curate:
  video:
    piece_s: 60
  edits:
    find: true
  character:
    each: true
    silhouettes: true
    max_passer_share: 0.02
  overlays:
    find: true
  export:
    framing: auto
  copies:
    keep: best
  people:
    find: true
  window:
    most: 100000
  voice:
    find: true
  sound:
    own_turns: true
    fix_sync: true
    max_unfixed_ms: 120
  beside:
    captions: true
    downloads: true
  flow:
    every: 4
  face:
    encoder: siglip
    per: shot
  run:
    store_analysis: true
  measures:
    speaker: {}
