repository: ecomsells/water
commit: 15ef96db16cf39f92202efd1293fca2ccc1a6337
videos:
  - path: testimonial1.webm
    sha256: "ade82a8ca4a5a7b98192ef6a8cf91e9bda693438d3f279991b4dd6b59b6de9e4"
    traits: [dark skin]
    cuts: []
    jump_cuts: [4.0]
    spans:
      - [0, 3.7, usable]
      - [3.7, 4.3, transition]
      - [4.3, 4.67, usable]
    overlays:
      - [0, 4.67, 0.13, 0.9, 0.78, 1]
