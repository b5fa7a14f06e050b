repository: ThanhLong2906/extract-information-from-video
commit: 88c8e64c08d5a1ec901f98f55405646d456d8414
videos:
  - path: video/thuy_minh.mp4
    sha256: "719cc49ba359ef93c5eb414c513a04c0783e741abdc30c2f90abf04eaeb4ea42"
    traits: [podcast, conversation, light skin]
    cuts: [3.13, 4.63, 9.18, 11.22, 16.14, 20.85]
    jump_cuts: []
    spans:
      - [0, 3.13, turned]
      - [3.13, 16.14, usable]
      - [16.14, 20.85, turned]
      - [20.85, 21.25, unsure]
      - [21.25, 21.94, usable]
    overlays:
      - [0, 21.94, 0.83, 0.03, 0.98, 0.21]
