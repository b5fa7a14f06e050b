repository: DigitalLab-Dev/digitallab
commit: f396ea56918bfe68c4052df8b84ce2b82a752044
videos:
  - path: public/videos/testimonial-1.mp4
    sha256: "3131b466d4975173d35475244c764b71b36077552461fa491a0a679bb65a878a"
    traits: [phone, hand-held, upright, medium skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 24.8, usable]
      - [24.8, 25.33, unsure]
    overlays: []
