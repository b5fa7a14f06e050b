repository: IPCV/VoViT
commit: 2a3ec3fe78ad8fb5bb7f1cc61fc2b94ac5068eaa
videos:
  - path: resources/ours/interview/interview.mp4
    sha256: "1c2d58879202212b74d4f801bd292568b421f682afabbe9679a466954d4a9f00"
    traits: [panel]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 8, usable]
    overlays:
      - [0, 8, 0, 0, 0.13, 1]
      - [0, 8, 0.493, 0, 0.507, 1]
      - [0, 8, 0.875, 0, 1, 1]
