repository: 0xble/host-and-home-cleaners-website
commit: 24c3bbde264d449a59ceb6d23b64259474846f0c
videos:
  - path: public/videos/testimony1.mp4
    sha256: "9c5498a295b0fb3f7452e4a6afd829bd2e2bab8db0177b367dd90ec9caccb5c4"
    traits: [phone, upright, light skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 15.47, usable]
    overlays: []
  - path: public/videos/testimony2.mp4
    sha256: "e4f689875ce22929317a8ee88529f6108a2fe6bf47ec1ee204c9fd454f2062fe"
    traits: [phone, upright, hand-held, light skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 2.9, usable]
      - [2.9, 3.3, unsure]
      - [3.3, 17.31, usable]
    overlays: []
  - path: public/videos/testimony3.mp4
    sha256: "24a1044c71e6ee9fe03e6ec6eb2548a006ef3a8d975c02b398ed4a29fb3ef2a0"
    traits: [phone, upright, low bitrate, light skin]
    cuts: []
    jump_cuts: [10.26, 18.65, 23.52]
    spans:
      - [0, 29.43, usable]
    overlays: []
