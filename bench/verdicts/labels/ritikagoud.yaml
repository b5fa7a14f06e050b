repository: ritikagoud/bytesize-sage-ai
commit: eec0017f64a03f8f0ef94e7c23b1ce9e1fe7ce62
videos:
  - path: clip_3.mp4
    sha256: "186406bf2e4286b0eace01a3a95ee0da7f1edd4e3e74cc98c9b42b5e1ba0fcbc"
    traits: [screencast, call, medium skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 30, small]
    overlays:
      - [0, 30, 0, 0, 0.85, 1]
