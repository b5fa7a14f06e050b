repository: Rajudeepak/resume
commit: d613390983c90b17ed0e4ef56ec682fdea8727e3
videos:
  - path: video resume.mp4
    sha256: "c142bafe9b4e7311044f73484f41d8522c0a48d889c7d37d0579f0c23f83d101"
    traits: [phone, low bitrate, upright, dark skin]
    cuts: [3.03]
    jump_cuts: []
    spans:
      - [0, 3.03, no face]
      - [3.03, 41.6, usable]
    overlays:
      - [3.03, 41.6, 0.72, 0.945, 0.975, 0.985]
