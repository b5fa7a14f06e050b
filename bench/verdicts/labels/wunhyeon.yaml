repository: Wunhyeon/ffmpegTutorial
commit: 40322663835f9b66b77650c37b64fcfd5f1c12c6
videos:
  - path: zoom_1.mp4
    sha256: "aad47f530386e1debc9d83c4c6f9ba49d634caa6512f67a10e8858e4b5cf43d6"
    traits: [call, light skin]
    cuts: [0.08]
    jump_cuts: []
    spans:
      - [0, 0.08, no face]
      - [0.08, 0.75, usable]
      - [0.75, 2.25, unsure]
      - [2.25, 5.75, poor picture]
      - [5.75, 6.75, unsure]
      - [6.75, 9.88, usable]
    overlays: []
