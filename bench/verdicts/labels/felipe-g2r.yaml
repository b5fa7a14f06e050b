repository: Felipe-G2R/Site-Pedro-Barros
commit: 97bb99fc96fad0aed69e57a2418c21363444d5f7
videos:
  - path: public/videos/depoimento-1.mp4
    sha256: "d4aa1875d935bc133cf0b85c118209f0a92b326a56b27e5e956f2f49983a15a3"
    traits: [phone, hand-held, upright, light skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 34.38, usable]
    overlays:
      - [0, 34.38, 0.15, 0.74, 0.86, 0.8]
      - [0, 34.38, 0.46, 0.705, 0.54, 0.74]
