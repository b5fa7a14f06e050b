repository: becoeurscott/neoscottportfolio
commit: ded47c4631ddd8b43a70d0ccb6232ef44ed8a2cc
videos:
  - path: public/videos/temoignage-1.mp4
    sha256: "68111b10802d80b357fec30208d3f6b086ca20f1fa2a25455dfa243e8cb1a7ec"
    traits: [phone, upright, hand-held, dark skin]
    cuts: [18.17]
    jump_cuts: []
    spans:
      - [0, 2.75, no face]
      - [2.75, 3.75, cut off, covered, overlay, poor picture]
      - [3.75, 9.25, overlay, poor picture]
      - [9.25, 11.25, covered, overlay, poor picture]
      - [11.25, 17.75, overlay, poor picture]
      - [17.75, 18.17, turned, overlay, poor picture]
      - [18.17, 18.2, no face]
    overlays:
      - [2.75, 18.17, 0.08, 0.22, 0.94, 0.81]
