repository: JusperLee/IIANet
commit: 86f35381cca8cb02a16d0405f3f8cf46b27d61c5
videos:
  - path: test_videos/video.mp4
    sha256: "173f4c8baf0f5c55d4a7794afbae025e83b4da791a1de29555ddbcf04f1461d5"
    traits: [panel, conversation, light skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 13.4, usable]
    overlays:
      - [0, 13.4, 0.495, 0, 0.505, 0.82]
      - [0, 13.4, 0, 0.82, 1, 1]
      - [0, 13.4, 0.08, 0.8, 0.19, 0.82]
