repository: gurleengur887-droid/Skillsphere
commit: c197bba3b051577d99ddeeba464576bc53318b9b
videos:
  - path: public/videos/testimonial1.mp4
    sha256: "4f732843edf5fcc6abf7b978ad4e2915c66e6857c0e5b570dcb9571dfefb7b63"
    traits: [phone, hand-held, upright, medium skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 17.85, usable]
    overlays: []
