repository: Raghav000001/R-zone-final
commit: 223868839dfcf7830069523f6d6875d41f9da4c7
videos:
  - path: public/review1.mp4
    sha256: "3d4d6051619f8f81e7f706b05102559fffde381e590669b21889485548f10717"
    traits: [phone, hand-held, upright, medium skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 3.3, unsure]
      - [3.3, 14.3, usable]
      - [14.3, 15.2, unsure]
      - [15.2, 29.44, usable]
    overlays:
      - [0, 29.44, 0.07, 0.89, 0.93, 1]
  - path: public/review3.mp4
    sha256: "2650ab7dd473964d4b07b61ff90d7c755eee88cdf0b19188a0ae58642a2a91cd"
    traits: [phone, hand-held, upright, medium skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 1.2, unsure]
      - [1.2, 13.3, usable]
      - [13.3, 14.7, unsure]
      - [14.7, 23.3, usable]
      - [23.3, 24.3, cut off]
      - [24.3, 28.3, usable]
      - [28.3, 29.46, cut off]
    overlays:
      - [0, 29.46, 0.05, 0.81, 0.93, 0.92]
      - [0, 29.46, 0, 0.91, 1, 1]
