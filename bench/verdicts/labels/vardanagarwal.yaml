repository: vardanagarwal/Proctoring-AI
commit: 4f284a3f110d963cd7fba6f7febceadfe3c1b250
videos:
  - path: eye_tracking/center_left_center.mp4
    sha256: "37bfb104d2d280ae704ff1cdcbd85dfa2584974813be1b3863e8f3d156158853"
    traits: [phone, hand-held, upright, medium skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 15.33, still]
    overlays: []
