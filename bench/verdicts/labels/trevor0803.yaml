repository: trevor0803/spartan-coatings-lander
commit: 45a2a83d450ca4b28987fb58e191922bbe5ee25a
videos:
  - path: public/vsl/index.m3u8
    segments: 22
    sha256: "102cbf154821ca5af9b1819a23c2165af3afba23548e46ededc67b7c79d2928c"
    traits: [phone, light skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 42.3, usable]
      - [42.3, 43.2, unsure]
      - [43.2, 88.0, usable]
    overlays:
      - [0.7, 88.0, 0.22, 0.6, 0.78, 0.82]
