repository: Diego-Alreaver/OnTheWay
commit: 6c44bfc2bc69fdfb552dd91677e24f2dbd95209f
videos:
  - path: public/videos/testimonio-1.mp4
    sha256: "f22b79b78ae024d8c11d7a86dae5f3f5dacf1819211f97964f7c8f771355b4e9"
    traits: [phone, upright, light skin]
    cuts: [28.47]
    jump_cuts: [4.2, 5.2, 6.97, 9.13, 11.93, 14.53, 17.17, 18.63, 20.53, 24.6, 26.8]
    spans:
      - [0, 9.13, usable]
      - [9.13, 11.93, unsure]
      - [11.93, 31.25, usable]
      - [31.25, 32.4, covered]
    overlays: []
  - path: public/videos/testimonio-luis.mp4
    sha256: "8b892265f78467149c928f22e10f37cc794905f82f05653ac6b6ded31d0d3bab"
    traits: [phone, hand-held, upright, low bitrate, medium skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 6.75, usable]
      - [6.75, 7.25, unsure]
      - [7.25, 33.63, usable]
    overlays: []
