repository: wheresak/astrova-website
commit: 03b1598ef6446574530c3afa2f7bcc526ac12089
videos:
  - path: public/videos/testimonial-1.mp4
    sha256: "9d8e93ffb4b3b0faf12ba0a7337fd37029e129f576f8291a03bd9bf27d442bc8"
    traits: [phone, hand-held, upright, low bitrate, light skin]
    cuts: []
    jump_cuts: [7.53]
    spans:
      - [0, 30.03, usable]
    overlays:
      - [0, 30.03, 0.2, 0.165, 0.8, 0.21]
  - path: public/videos/testimonial-7.mp4
    sha256: "973813a3dee8cec265c7dd10c82b2b3b9cd5803c730c0d9b0e6748e4e62b7d6e"
    traits: [phone, hand-held, upright, light skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 23.8, usable]
    overlays: []
  - path: public/videos/testimonial-8.mp4
    sha256: "25d82d82e6a16a53c3c7c077ae913be7bde4c7b3de38432b4b4ef02f74cede22"
    traits: [phone, hand-held, upright, low bitrate, light skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 2, poor picture]
      - [2, 25.43, poor picture, overlay]
    overlays:
      - [0, 25.43, 0.04, 0.14, 0.72, 0.215]
      - [0, 25.43, 0.165, 0.745, 0.585, 0.79]
