repository: upanddowngaragedoorrepair-wq/eagle-door-boost
commit: d7fecb331ddf6574d7ba5c5b82df2e727bfc314a
videos:
  - path: public/videos/review-4.mp4
    sha256: "6872f521b426da053ad5fc6bd8c0e7e7d2ad7623b83cbe51f1aa0033e4ed0cc2"
    traits: [phone, hand-held, upright, medium skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 1.75, small]
      - [1.75, 2.25, small, turned]
      - [2.25, 22.6, small]
    overlays: []
