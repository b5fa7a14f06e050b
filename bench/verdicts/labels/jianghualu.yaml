repository: Jianghualu/fa21-cse110-lab3
commit: acb83e744f8057d15b48018cee747de7dcf48e44
videos:
  - path: zoom_0.mp4
    sha256: "67993a4944801bc0a05f6c6571049339ad14193ec893abce240d9f50375b7f3a"
    traits: [call, light skin]
    cuts: [0.08]
    jump_cuts: []
    spans:
      - [0, 0.08, no face]
      - [0.08, 17.32, usable]
    overlays: []
