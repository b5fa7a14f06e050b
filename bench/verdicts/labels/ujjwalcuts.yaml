repository: ujjwalcuts/Portfolio
commit: 82e89a30a1a71d065e9f65142c8e05a8214d2845
videos:
  - path: Podcast2.mp4
    sha256: "6ba8da397ac1ef95c43956aef5870eb5b5e6d6bdd79fa2c77c164735c9f57fd8"
    traits: [podcast, conversation, upright, medium skin]
    cuts: [1.0, 4.5, 8.03]
    jump_cuts: []
    spans:
      - [0, 0.3, transition]
      - [0.3, 1, usable]
      - [1, 8.03, no face]
      - [8.03, 14.5, usable]
    overlays:
      - [0.03, 1, 0.18, 0.59, 0.82, 0.85]
      - [8.9, 14.5, 0.13, 0.51, 0.88, 0.56]
      - [11.8, 13.3, 0.22, 0.56, 0.8, 0.75]
