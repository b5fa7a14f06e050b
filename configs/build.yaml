# The recipe of `faceloom build`: every second of every person that passes the rules.
# `faceloom settings build` prints it as a build fits it to your hardware and to --for. `faceloom curate --config build`
# takes it as it stands, with the flow and the face tokens that a build has without a GPU.
extends: _history                # quick.yaml, and the fixes in faceloom/_history.py
curate:
  video:
    piece_s: 60                  # default 0; long videos are decided in pieces, side by side
    decomb: true                 # default false; combing is found in the picture
    vet: true                    # default false; no slow motion, time-lapse, 3D, sideways picture or swapped colours
  edits:
    find: true                   # default false; no clip spans a jump cut, a flash or a transition
    replays: true                # default false; loops, boomerangs and teasers are used once
  character:
    each: true                   # default false; every person gets a lane
    min_face_px: 76              # default 64; about 90 px from chin to hairline
    silhouettes: true            # default false
    max_silhouette_share: 0.1    # default none
    max_passer_share: 0.02       # default none
  bystanders:
    allow_small: true            # default false; a small picture on the wall moves the crop, and rejects nothing
    allow_large: true            # default false; so does a large one
  overlays:
    find: true                   # default false; crops leave out captions, logos, slides and filler
    probe: true                  # default false; a network checks each crop, and what it finds moves the crop
    watermarks: true             # default false; translucent lettering across a face rejects its time
  crop:
    max_above_head: 0.28         # default none; no crop has the head in its lower half
    max_upscale: 1.5             # default 1.333; for sources just below 360p, and to leave something out
    min_headroom: 0.0            # default 0.1; the source may lack the top of the hair
    max_outside_share: 0.04      # default 0.1; a clip ends before the face leaves the picture
  sample_video:
    preset: ultrafast            # default medium
    crf: 12                      # default 14
    constant_qp: true            # default false; as good a picture as in quick.yaml, in less time
  export:
    framing: auto                # default wide
  quality:
    max_held_s: 0.45             # default none; no clip shows a freeze
    max_clipped_share: 0.3       # default none; or an overexposed face
    min_contrast: 0.42           # default none; or a washed-out picture
    max_colour_jump: 0.12        # default none; or a jump of the white balance
  occlusion:
    hands: false                 # default true; the measure cover replaces both rules
    max_occluded_share: 1.0      # default 0.2
  copies:
    keep: best                   # default all; exports and training leave out proxies and re-uploads
  people:
    find: true                   # default false; faces get embeddings, which are biometric data, and are sorted into people
  identity_check:
    max_shift_cm: null           # default 0.42; the embeddings of people.find notice a change of person instead
  motion:
    max_yaw_deg: 60              # default 45; up to here, the landmarks stay on lips and eyes
    max_held_yaw_deg: 40         # default none; but the face must come back
    min_lip_gap_range_cm: 0.6    # default 0.8; calm speech is motion
  window:
    tile: true                   # default false; one window after the other, not only the best ones
    most: 100000                 # default 4
  voice:
    find: true                   # default false; the file, track and channel with speech; quiet speech is turned up
  sound:
    own_turns: true              # default false; for a later export, since a sample alone is too short to judge sync
    fix_sync: true               # default false; audio that is out of sync is shifted
    max_unfixed_ms: 120          # default none
  beside:
    captions: true               # default false; a text file with a video's name is its caption
    metadata: true               # default false; so is what metadata.csv, JSON or a column such as prompt says
    downloads: true              # default false; a download's .info.json gives its licence and address
  flow:
    model: raft-small            # default raft-large
    subtract_camera: true        # default false, as in the paper; also on GPUs
    every: 4                     # default 1; RAFT takes one step for each latent frame
  face:
    encoder: siglip              # default patches
    per: shot                    # default sample; the samples of a person in one shot share their tokens
  run:
    store_analysis: true         # default false; for `build --reuse` and `what-if`
  weights:
    covers: 2                    # default 1; also a hand on one eye, and a mouthpiece
  measures:
    backlight: {}                # no face in the dark, as before a window
    company: {}                  # no people in the background
    cover: {}                    # no hand, microphone or other thing hides mouth or eyes
    picture: {}                  # rejects faces that are plainly dark, blocky or without detail
    speaker: {}                  # who speaks when; it rejects nothing without limits
