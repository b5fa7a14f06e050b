repository: yusuf-ishaku/applift-website
commit: 33bfe116e6dc2d447f359c3666e200b76c1686bd
videos:
  - path: public/videos/testimonial.mp4
    sha256: "996c048dc252e3d8a44b14e1b47f3cb07edcbb939c92b8e46d098c433a180650"
    traits: [dark skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 13.12, usable]
    overlays: []
