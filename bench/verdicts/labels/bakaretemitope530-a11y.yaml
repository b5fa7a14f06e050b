repository: bakaretemitope530-a11y/Toptechpro
commit: 346a1713b222ba347a121e2d03061bb6e03462cb
videos:
  - path: testimonial.mp4
    sha256: "24d8a1e498cbb4a7b27d526cbde7fc0b52a65e043aa1caa39f292f4267db8fba"
    traits: [phone, hand-held, upright, low bitrate, dark skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 21.2, poor picture]
      - [21.2, 23.5, poor picture, turned]
    overlays: []
