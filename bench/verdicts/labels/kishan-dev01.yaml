repository: kishan-dev01/gamechangers-frontend
commit: a26bceecef5cbde446b3d8f5f242841cc3297ff1
videos:
  - path: public/videos/founder.mp4
    sha256: "4648a69c41ed87abc8d4bbc8ced716602e1dbc3c38b11880f544b007864c8cf6"
    traits: [hand-held, low bitrate, light skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 0.9, small]
      - [0.9, 1.8, small, turned]
      - [1.8, 4.5, small]
      - [4.5, 11.64, small, still]
    overlays: []
