repository: podapodcast/Quivox
commit: e818252189706f00445a6d3be8b68b5bdacccd0c
videos:
  - path: public/videos/testimonial1.mp4
    sha256: "7b1ad6fe857574e240a818ef63f1a1a83534f93b07910ea631df854003bae9be"
    traits: [phone, hand-held, upright, dark skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 15, usable]
    overlays: []
