repository: modelscope/ClearerVoice-Studio
commit: 6b3774dc79c46ae8bed2a4fa5f706f0ac8c75c61
videos:
  - path: clearvoice/samples/path_to_input_videos_tse/001.avi
    sha256: "953116ac34c79ee96b1cbd9799312267784741bde2a1da90a016f2423756da46"
    traits: [panel, conversation, light skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 8.04, usable]
    overlays:
      - [0, 8.04, 0.495, 0, 0.505, 1]
      - [0, 8.04, 0.05, 0.74, 0.22, 0.9]
      - [0, 8.04, 0.87, 0.77, 0.96, 0.91]
