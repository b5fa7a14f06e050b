repository: afourast/avobjects
commit: 4a9d0d5af373d682be29487e68b9233809552e08
videos:
  - path: media/demo.mp4
    sha256: "c8859608e0c3242f7ba0a9ac1718aee38ba8b77aa003ba7f7107fb537316f5f3"
    traits: [panel]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 15, usable]
    overlays:
      - [0, 15, 0, 0, 0.12, 1]
      - [0, 15, 0.88, 0, 1, 1]
      - [0, 15, 0, 0, 1, 0.04]
      - [0, 15, 0.495, 0, 0.505, 0.72]
      - [0, 15, 0.12, 0.415, 0.88, 0.425]
      - [0, 15, 0.04, 0.66, 0.42, 0.73]
      - [0, 15, 0, 0.72, 1, 1]
      - [0, 15, 0.77, 0.48, 0.96, 0.68]
