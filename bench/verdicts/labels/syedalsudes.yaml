repository: syedalsudes/digitalxt
commit: 0d070027b82c52e9070af268b945038b14a15ca6
videos:
  - path: public/videos/review4.mp4
    sha256: "0947b22f18c4d1a83e7256b6b9d07a9b4b4fd1c1927a1bd32d379c02ad773ba2"
    traits: [phone, hand-held, upright, low bitrate, medium skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 42.87, small, overlay]
    overlays:
      - [0, 42.87, 0.04, 0.75, 0.96, 0.88]
      - [7.3, 10.3, 0.15, 0.08, 0.86, 0.29]
  - path: public/videos/review6.mp4
    sha256: "6756df8cbc723fc14883d4f59cf8c5de0f404d362b934d58974d53d40635b6ef"
    traits: [upright, light skin]
    cuts: []
    jump_cuts: [3.27]
    spans:
      - [0, 15.7, small, overlay]
    overlays:
      - [0, 15.7, 0.06, 0.82, 0.94, 0.9]
      - [0, 15.7, 0.22, 0.04, 0.8, 0.13]
