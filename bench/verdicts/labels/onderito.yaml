repository: Onderito/donramith
commit: 764039c652e97feb7f82018f00b0d2f37a927823
videos:
  - path: public/testimonials/2.mp4
    sha256: "68353cff8a1b17679a54ead43265ddf3052a13648d59cf30da58dda1e11f4889"
    traits: [phone, hand-held, upright, low bitrate, dark skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 5.3, unsure]
      - [5.3, 25.2, usable]
      - [25.2, 25.8, unsure]
      - [25.8, 45.96, usable]
    overlays: []
  - path: public/testimonials/5.mp4
    sha256: "5b4c8ed1c70c9d26e7200a5b2253d52c4e3e50ed9721a3f6ee22750766998fc7"
    traits: [phone, hand-held, upright, low bitrate, light skin]
    cuts: []
    jump_cuts: [22.04, 25.08, 26.46]
    spans:
      - [0, 9, usable]
      - [9, 9.65, cut off]
      - [9.65, 11, usable]
      - [11, 11.6, unsure]
      - [11.6, 23.25, usable]
      - [23.25, 23.9, cut off]
      - [23.9, 25.08, usable]
      - [25.08, 25.55, cut off]
      - [25.55, 33.8, usable]
      - [33.8, 34.6, cut off]
      - [34.6, 36.3, usable]
      - [36.3, 36.83, cut off]
    overlays: []
