repository: den250400/FaceRecognizer
commit: f031e5e62fea715f999e44544ee81ab41791a42d
videos:
  - path: data/interview.mp4
    sha256: "8398369b2e1a2a42d3d6ccf568be4eef4d219c715bc1858ede0f6ac6bcd037e8"
    traits: [conversation, light skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 9.3, usable]
    overlays:
      - [3, 9.3, 0.06, 0.61, 0.9, 0.79]
