repository: dannightingxle/dan-ugc-portfolio
commit: 1fe3878d707f1bb1be314ba451eda1a8368b1863
videos:
  - path: public/work/cable.mp4
    sha256: "1f886cb22615c8d64d2be39fd046e1f0d1ac73750deb18a69d405bcde6643d27"
    traits: [phone, upright, light skin]
    cuts: []
    jump_cuts: [4.07, 6.4, 11.1, 15.03, 20.13, 26.43, 29.17, 29.97, 31.37]
    spans:
      - [0, 1.75, overlay, covered, poor picture]
      - [1.75, 6.4, overlay]
      - [6.4, 7.8, overlay, covered]
      - [7.8, 8.3, overlay]
      - [8.3, 9.3, overlay, covered]
      - [9.3, 13.8, overlay]
      - [13.8, 14.3, overlay, covered]
      - [14.3, 15.03, overlay]
      - [15.03, 19.3, overlay, covered]
      - [19.3, 20.13, overlay]
      - [20.13, 26.43, overlay, covered]
      - [26.43, 28.25, overlay, covered, poor picture]
      - [28.25, 29.17, overlay, covered]
      - [29.17, 31.37, overlay, covered, poor picture]
      - [31.37, 40.37, overlay]
    overlays:
      - [0, 40.37, 0.25, 0.125, 0.75, 0.17]
      - [0.2, 40.37, 0.16, 0.67, 0.84, 0.72]
