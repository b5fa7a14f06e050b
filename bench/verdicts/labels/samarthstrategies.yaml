repository: samarthstrategies/chembur-properties-next
commit: 4d2afbf675210e16501cab5ed07aed9be4ef4310
videos:
  - path: public/videos/founder-intro.mp4
    sha256: "c6d78bbcf7085199ae11e2f8dc91588d7e41181e3d6a75e32f37dc715936a0a2"
    traits: [upright, medium skin]
    cuts: [18.73, 22.69]
    jump_cuts: [6.88, 11.89]
    spans:
      - [0, 6.84, small]
      - [6.84, 6.92, transition]
      - [6.92, 11.1, usable]
      - [11.1, 11.85, overlay]
      - [11.85, 11.93, transition]
      - [11.93, 18.73, small]
      - [18.73, 24.69, no face]
    overlays:
      - [0.3, 1.9, 0, 0.8, 0.54, 0.85]
      - [1.79, 6.84, 0, 0.5, 0.58, 0.74]
      - [2.8, 6.8, 0.06, 0.26, 0.54, 0.48]
      - [6.84, 11.93, 0.1, 0.32, 0.49, 0.69]
      - [6.88, 8.3, 0.03, 0.055, 0.45, 0.14]
      - [8.3, 11.93, 0.03, 0.055, 0.68, 0.14]
      - [9, 11.1, 0.03, 0.155, 0.45, 0.25]
      - [11.1, 11.93, 0.03, 0.155, 0.68, 0.25]
      - [11.93, 18.73, 0.03, 0.34, 0.56, 0.63]
