repository: 3KR4/Talk2Homes
commit: e7cfb2fcb1919dfb26e9b149cf3ea1c16a875bc0
videos:
  - path: public/testimonials/2.mp4
    sha256: "18932572a24d29ec6bb355ba4979d6deeda2cf4e5463e80a41db1f8beadd03f8"
    traits: [phone, upright, light skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 17.89, usable]
    overlays: []
  - path: public/testimonials/clip.mp4
    sha256: "eb8acffb44c96cc2611898f01496e1869343a5c9c09912420e675954ae6ef984"
    traits: [low bitrate, dark skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 61.32, small, overlay]
    overlays:
      - [0, 61.32, 0, 0.04, 0.82, 0.96]
      - [0, 61.32, 0.82, 0.17, 0.89, 0.2]
