repository: jihoon97Cho/credit-gold-guide
commit: e101fd45170b72589edb25d488a40b3d6423e4d5
videos:
  - path: public/videos/testimonial-2-v2.mp4
    sha256: "439ff6876f22c157d56afc7ae786ea609c603b62a42017eaaea74584d9dae9bb"
    traits: [phone, upright, low bitrate, light skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 47.27, small]
    overlays: []
