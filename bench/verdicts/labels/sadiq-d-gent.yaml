repository: Sadiq-d-gent/Drizzypips-Hub
commit: b44644c6cebbe2fbabf8ef1f6e2f004f1cc22da9
videos:
  - path: public/videos/vid5.mp4
    sha256: "c0fb34a1076d513d1d81986445ef609470d5439be896c34a1b7ba812beaf4a4b"
    traits: [phone, upright, hand-held, dark skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 0.25, small]
      - [0.25, 2.25, small, turned]
      - [2.25, 4.25, small]
      - [4.25, 8.25, small, turned]
      - [8.25, 12.25, small]
      - [12.25, 14.25, small, covered]
      - [14.25, 16.25, small]
      - [16.25, 20.67, small, turned]
    overlays:
      - [0, 20.67, 0.14, 0.72, 0.78, 0.79]
