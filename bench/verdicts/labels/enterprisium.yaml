repository: enterprisium/AI-Shorts-Creator
commit: f8d44a3262b8dc6aa192234450769a52c411a56f
videos:
  - path: output000.mp4
    sha256: "d59e6e2ff7e276d582ddf23e75c8bae2c3643b5b4d65d74eada0fb669c3cbf01"
    traits: [podcast, conversation, light skin]
    cuts: [3.5, 6.07, 7.17, 11.77]
    jump_cuts: []
    spans:
      - [0, 14.25, usable]
      - [14.25, 14.75, unsure]
      - [14.75, 16.75, covered]
      - [16.75, 18.25, unsure]
      - [18.25, 33.93, usable]
    overlays:
      - [0, 33.93, 0.01, 0.02, 0.15, 0.34]
      - [0, 33.93, 0.89, 0.02, 0.98, 0.19]
