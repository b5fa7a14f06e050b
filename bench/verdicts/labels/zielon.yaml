repository: Zielon/metrical-tracker
commit: c2a517244759d7eeaa0e84893d6748e75293f81a
videos:
  - path: input/wojtek/video.mp4
    sha256: "7d5c918a975cedeb0972790352f6ec0571c98f21725679947809fbf01e715195"
    traits: [low bitrate, light skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 6.0, usable]
      - [6.0, 7.2, unsure]
      - [7.2, 16.0, usable]
    overlays: []
