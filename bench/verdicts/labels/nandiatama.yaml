repository: nandiAtama/Webpro_TP
commit: 91e80792c2153ed0527d87d5858e91f057a3ac02
videos:
  - path: perkenalan.mp4
    sha256: "523751913ceed00221e87f4ad6dfac3b14741371b501f4f8fdd41c6ae25de45b"
    traits: [phone, medium skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 17.52, usable]
    overlays: []
