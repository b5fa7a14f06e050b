repository: peaceabiodun/reposition
commit: 5b27b1aa9cbdddac83975f7177b85082c96121c2
videos:
  - path: public/videos/interview2.mp4
    sha256: "7208ac55ac8962efae1dce6de7cde3d557651780209109a0ebda56f0ac3cdbfe"
    traits: [upright, hand-held, dark skin]
    cuts: [15.38]
    jump_cuts: [10.07]
    spans:
      - [0, 0.5, transition]
      - [0.5, 5.2, unsure]
      - [5.2, 14.9, usable]
      - [14.9, 15.38, transition]
      - [15.38, 15.87, transition, no face]
      - [15.87, 16.78, no face]
    overlays:
      - [0.2, 4.7, 0.05, 0.27, 0.95, 0.31]
      - [0.2, 5.2, 0.635, 0.59, 0.92, 0.64]
      - [0.2, 13.8, 0.1, 0.785, 0.9, 0.845]
  - path: public/videos/assemble1.mp4
    sha256: "ab18f52e3f078976c61d9c470b323cd9b694a721271042b7533a448736e7a1d1"
    traits: [upright, hand-held, dark skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 1.9, other people, still, cut off]
      - [1.9, 2.3, other people, still, cut off, covered]
      - [2.3, 7.25, other people, still, cut off, covered, overlay]
      - [7.25, 9.2, other people, still, cut off, covered]
      - [9.2, 16.3, other people, still, covered]
      - [16.3, 17.3, other people, still]
      - [17.3, 20.8, other people, still, cut off]
      - [20.8, 22.15, other people, still]
    overlays:
      - [0, 2.2, 0.36, 0.135, 0.65, 0.18]
      - [2.3, 7.25, 0.35, 0.43, 0.66, 0.46]
