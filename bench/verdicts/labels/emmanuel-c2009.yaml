repository: Emmanuel-c2009/universal-trade-hub
commit: ef4736666e9e1c841ad294ba3cca52fce1c2e176
videos:
  - path: public/videos/testimonial-1.mp4
    sha256: "813e51712fb4ed2164c96707e92ae35e3028986a7003b32fef6c4191fad2bbb5"
    traits: [phone, hand-held, upright, dark skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 6.48, usable]
      - [6.48, 6.78, transition]
      - [6.78, 8.6, usable]
      - [8.6, 9.1, unsure]
      - [9.1, 33.93, usable]
    overlays: []
