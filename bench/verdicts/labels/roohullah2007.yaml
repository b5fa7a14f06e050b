repository: roohullah2007/fast-home-landing-page
commit: bb059cda376b57d5c6813d10c186803678addac4
videos:
  - path: public/videos/testimonial-1.mp4
    sha256: "31a50547bf66d6c49bc271059151dcb0da68b90dce8907af90f01e1b95822074"
    traits: [phone, hand-held, upright, dark skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 3.9, usable]
      - [3.9, 4.2, poor picture]
      - [4.2, 4.8, cut off]
      - [4.8, 5.3, unsure]
      - [5.3, 27.7, usable]
      - [27.7, 28.7, unsure]
      - [28.7, 40.57, usable]
    overlays: []
