repository: jonata1200/violao-puro-e-simples-next
commit: 2bf05e90b27b600b92527b099420461f0cbc19a8
videos:
  - path: public/videos/depoimento-1.mp4
    sha256: "5fe5915a10a0938c623710fa3e1556889f10fb3b3a88c39ac524ccfdf85ca3fc"
    traits: [phone, low bitrate, upright, medium skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 56.75, usable]
    overlays: []
