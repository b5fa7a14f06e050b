repository: 0507jiho/opensource_termProject
commit: dc15a922a6522c0ed3ee9be3b80430416af1bfa6
videos:
  - path: interview.mp4
    sha256: "f1ba2088fdb41e4fd43fa7d71efd8dbee44cca699ec67f8b506a9c0cfce8dc3b"
    traits: [light skin]
    cuts: [22.55]
    jump_cuts: [19.19, 21.19]
    spans:
      - [0, 4, overlay, covered]
      - [4, 8.84, overlay]
      - [8.84, 19.19, usable]
      - [19.19, 22.25, overlay]
      - [22.25, 22.9, transition]
      - [22.9, 24.52, no face]
    overlays:
      - [0, 22.5, 0.81, 0.06, 0.97, 0.12]
      - [7.75, 19.19, 0.12, 0.2, 0.45, 0.74]
      - [8.84, 19.19, 0.05, 0.85, 0.95, 0.95]
