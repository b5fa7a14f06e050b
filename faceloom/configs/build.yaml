# The default settings of `faceloom build`, which keep every second of every person that passes the filters.
# A build adapts them to your hardware and to --for; `faceloom settings build` prints the result.
# `faceloom curate --config build` uses them unchanged, with the flow and face tokens of a build without a GPU.
# In the comments, "default" is the default of `faceloom curate`.
extends: quick
curate:
  video:
    piece_s: 60                  # default 0; long videos are split into segments that are processed in parallel
    decomb: true                 # default false; detect interlacing in the frames, and remove it
    vet: true                    # default false; reject slow motion, time-lapse, 3D, sideways video and swapped colours
  edits:
    find: true                   # default false; no sample spans a jump cut, a flash or a transition
    replays: true                # default false; repeated footage (loops, boomerangs, teasers) is used only once
  character:
    each: true                   # default false; track every person, not only the main one
    min_face_px: 76              # default 64; about 90 px from chin to hairline
    silhouettes: true            # default false
    max_silhouette_share: 0.1    # default none
    max_passer_share: 0.02       # default none
  bystanders:
    allow_small: true            # default false; crop around a small portrait on the wall instead of rejecting the shot
    allow_large: true            # default false; the same for a large portrait
  overlays:
    find: true                   # default false; crop out subtitles, logos, slides and filler
    probe: true                  # default false; a model checks each crop for overlays, and the crop avoids them
    watermarks: true             # default false; reject footage with translucent text across the face
  crop:
    max_above_head: 0.28         # default none; keep the head out of the lower half of the crop
    max_upscale: 1.5             # default 1.333; allows videos just below 360p, and tighter crops around overlays
    min_headroom: 0.0            # default 0.1; the top of the hair may be cut off in the source video
    max_outside_share: 0.04      # default 0.1; a sample ends before the face leaves the frame
  sample_video:
    preset: ultrafast            # default medium
    crf: 12                      # default 14
    constant_qp: true            # default false; the same image quality as in quick.yaml, in less time
  export:
    framing: auto                # default wide
  quality:
    max_held_s: 0.45             # default none; reject frozen video
    max_clipped_share: 0.3       # default none; reject overexposed faces
    min_contrast: 0.42           # default none; reject washed-out images
    max_colour_jump: 0.12        # default none; reject jumps in white balance
  occlusion:
    hands: false                 # default true; the measure `cover` replaces both occlusion filters
    max_occluded_share: 1.0      # default 0.2
  copies:
    keep: best                   # default all; exports and training exclude proxies and re-uploads
  people:
    find: true                   # default false; cluster faces by identity; this stores embeddings, which are biometric data
  identity_check:
    max_shift_cm: null           # default 0.42; the embeddings of people.find detect a change of person instead
  motion:
    max_yaw_deg: 60              # default 45; landmarks stay accurate on lips and eyes up to this angle
    max_held_yaw_deg: 40         # default none; but the head must not stay turned beyond this angle
    min_lip_gap_range_cm: 0.6    # default 0.8; calm speech counts as motion
  window:
    most: 100000                 # default 4
  voice:
    find: true                   # default false; find the audio file, track and channel with speech; amplify quiet speech
  sound:
    own_turns: true              # default false; measure audio over the person's whole turn; one sample is too short to judge sync
    fix_sync: true               # default false; shift audio that is out of sync
    max_unfixed_ms: 120          # default none
  beside:
    captions: true               # default false; read a video's caption from the text file with the same name
    metadata: true               # default false; also read captions from metadata.csv, JSON, or a column such as prompt
    downloads: true              # default false; read the licence and URL from a download's .info.json
  flow:
    model: raft-small            # default raft-large
    subtract_camera: true        # default false, as in the paper; a build also subtracts it on GPUs
    every: 4                     # default 1; compute one flow field per latent frame
    quick: true                  # default false
    coarse: true                 # default false
  face:
    encoder: siglip              # default patches
    per: shot                    # default sample; the samples of a person in one shot share their tokens
  run:
    store_analysis: true         # default false; for `build --reuse` and `what-if`
  weights:
    covers: 2                    # default 1; also detects a hand over one eye, and a mouthpiece
  measures:
    backlight: {}                # rejects backlit faces, for example in front of a window
    company: {}                  # rejects people in the background
    cover: {}                    # rejects a hand, microphone or other object over the mouth or eyes
    picture: {}                  # rejects faces that are clearly too dark, blocky or without detail
    speaker: {}                  # records who speaks when; rejects nothing unless you set thresholds
