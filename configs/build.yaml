# The recipe of `faceloom build`: every second of every person that passes the rules. All thresholds have their defaults.
# `faceloom settings build` prints it as a build fits it to your hardware and to --for. `faceloom curate --config build`
# takes it as it stands, with the flow that a build has without a GPU.
extends: quick
curate:
  video:
    piece_s: 60                  # default 0; long videos are decided in pieces, side by side
  character:
    each: true                   # default false; every person gets a lane
    silhouettes: true            # default false
  window:
    tile: true                   # default false; one window after the other, not only the best ones
    most: 100000                 # default 4
  sound:
    own_turns: true              # default false; for a later export, since a sample alone is too short to judge sync
    fix_sync: true               # default false; audio that is out of sync is shifted
    max_unfixed_ms: 120          # default none
  face:
    encoder: siglip              # default patches
  run:
    store_analysis: true         # default false; for `build --reuse` and `what-if`
  measures:
    speaker: {}                  # who speaks when; it rejects nothing without limits
