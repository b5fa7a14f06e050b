repository: yashpanchal089/RaasJalsa
commit: 1e77ebd4fe2f4116bcfe4c1311a0a9fd80ea5048
videos:
  - path: public/videos/testimonial-1.mp4
    sha256: "5eda09f3eb9d19021d495f5616deb7b415d946e4b972d49365fca952d6200c95"
    traits: [phone, hand-held, upright, medium skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 2.3, unsure]
      - [2.3, 17.73, usable]
    overlays: []
