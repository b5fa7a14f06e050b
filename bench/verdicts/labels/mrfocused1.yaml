repository: Mrfocused1/voice
commit: fd9feeebd9c097e8fba195e2499af2f9e85ac8ab
videos:
  - path: storytime.mp4
    sha256: "c97ee4bbaf6ac497594c6e03097a6fa7c54b976b396e7ed9b3d812c7f08e949a"
    traits: [upright, dark skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 1.6, still]
      - [1.6, 29.57, usable]
    overlays: []
