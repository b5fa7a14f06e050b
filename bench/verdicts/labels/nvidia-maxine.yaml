repository: NVIDIA-Maxine/nim-clients
commit: 69c4e9e6ea089c83ed9c1ae14e7115b3fc3cb8f6
videos:
  - path: eye-contact/assets/sample_streamable.mp4
    sha256: "0d5b53fb0d89c9b918f4818915474eb142656af32e8629c6cafcfeb22c855a99"
    traits: [light skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 8.0, usable]
    overlays: []
