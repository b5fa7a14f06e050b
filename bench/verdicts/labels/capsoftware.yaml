repository: CapSoftware/Cap
commit: 0ce9e67516b14449c4263c0b173c85c40f30421b
videos:
  - path: apps/web/public/illustrations/homepage-animation.mp4
    sha256: "0ee94677d69ec10baac02e70bf24034dbcdaf427c1bb33f4e18113906a2aa6c4"
    traits: [screencast, light skin]
    cuts: [18.88, 19.03, 20.35]
    jump_cuts: []
    spans:
      - [0, 18.88, usable]
      - [18.88, 22.75, no face]
      - [22.75, 25.07, small, still]
    overlays:
      - [0, 18.88, 0, 0, 0.66, 1]
      - [0, 18.88, 0.91, 0, 1, 1]
      - [0, 18.88, 0, 0, 1, 0.51]
      - [0, 18.88, 0, 0.935, 1, 1]
