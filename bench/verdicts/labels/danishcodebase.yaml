repository: DanishCodebase/ResilientGrow
commit: 65c65ea728d1c9590dad2e28219cc9aa2a0b6082
videos:
  - path: public/videos/review-7.mp4
    sha256: "3c27360c90852c6ae551a43d0b5bf5d01fb2771b0064140e5b0d6aadb03c96a4"
    traits: [phone, hand-held, upright, low bitrate, medium skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 63.96, usable]
    overlays: []
