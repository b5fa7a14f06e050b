repository: ishitaa21/Rent-O-Gear
commit: 0605421023e7c039f1a5dac7b5594ccf0dea9d96
videos:
  - path: public/videos/review2.mp4
    sha256: "686899e6b6a524849d28c55fddf6cb4d52ed84b99f3f31799a907743214e6df7"
    traits: [phone, hand-held, medium skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 18.8, usable]
      - [18.8, 19.5, unsure]
    overlays: []
  - path: public/videos/review6.mp4
    sha256: "bbebeaac18e06a8fab34dfec5c1c4748369d4e9314d013f4331fc9cf911e65fb"
    traits: [phone, hand-held, low bitrate, dark skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 0.4, unsure]
      - [0.4, 2.3, other people]
      - [2.3, 20.17, usable]
    overlays: []
  - path: public/videos/review7.mp4
    sha256: "5f267a6299633ea7801e54f47621a035afdc6f33e43213a428e29cffec90341b"
    traits: [phone, hand-held, low bitrate, medium skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 20.5, usable]
    overlays: []
