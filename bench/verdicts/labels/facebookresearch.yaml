repository: facebookresearch/VisualVoice
commit: e57e126c7aadc78edc7e7436a7a9dd4af8b95d0f
videos:
  - path: av-enhancement/test_videos/noisy_restaurant.mp4
    sha256: "e8e52d0590d02d49f99ec07e4feb420a950aa49103ffbddd85ef43512406784e"
    traits: [conversation, light skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 8.96, usable]
    overlays: []
