repository: liampuk/shifttowardsgood
commit: 26d498a8a75cd8dfb4830e3dc88c8fc645fac38c
videos:
  - path: public/video/video.m3u8
    segments: 5
    sha256: "a03d377b139b987ba68e27ee9f3ec95cc3678cbd9cfda90d30d18882a5baecb2"
    traits: [phone, hand-held, upright, light skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 39.13, usable]
    overlays: []
