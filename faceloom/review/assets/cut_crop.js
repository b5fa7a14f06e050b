// The crop of a cut, as a box on the source's picture: [x, y, width, height] in its pixels. Without one, the build frames the clip.

const SMALLEST_CROP = 32; // px

const cutCrop = {
  picture: byId("whole"),
  box: byId("crop"),

  // A box in the shape of `size`, about `width` wide, inside the picture. The point `at` lies at these `shares` of it.
  placed(size, width, at, shares = [0.5, 0.5]) {
    const [frame, shape] = [cutter.scene.source_wh, size[0] / size[1]];
    const wide = Math.min(Math.max(width, SMALLEST_CROP * Math.max(1, shape)), frame[0], frame[1] * shape);
    const sides = [wide, wide / shape];
    return { size, crop: [...sides.map((side, axis) => clamp(at[axis] - shares[axis] * side, 0, frame[axis] - side)), ...sides] };
  },

  sizeFor(width, height) {
    const off = (size) => Math.abs(Math.log((size[0] * height) / (size[1] * width)));
    return cutter.scene.sizes.reduce((best, size) => (off(size) < off(best) ? size : best));
  },

  // A cut without a crop is shown with a guess, from which the reviewer can start.
  of({ crop, size }) {
    if (crop) return crop;
    const [[x0, y0, x1, y1], [width, height]] = [cutter.scene.face ?? [0, 0, 1, 1], cutter.scene.source_wh];
    const wide = Math.max(size[0], (3.5 * (y1 - y0) * height * size[0]) / size[1]);
    return this.placed(size, wide, [((x0 + x1) / 2) * width, ((y0 + y1) / 2) * height], [0.5, 0.42]).crop;
  },

  moved(cut, right, down) {
    const [x, y, width] = this.of(cut);
    return this.placed(cut.size, width, [x + right, y + down], [0, 0]);
  },

  scaled(cut, factor, size = cut.size) {
    const [x, y, width, height] = this.of(cut);
    return this.placed(size, factor * Math.sqrt((width * height * size[0]) / size[1]), [x + width / 2, y + height / 2]);
  },

  // The opposite corner stays. `corner` is 0 or 1 for each axis.
  pulled(cut, corner, by) {
    const [crop, frame] = [this.of(cut), cutter.scene.source_wh];
    const fixed = corner.map((end, axis) => crop[axis] + (1 - end) * crop[axis + 2]);
    const most = Math.min(...corner.map((end, axis) => (end ? frame[axis] - fixed[axis] : fixed[axis]) / crop[axis + 2]));
    const [wider, taller] = corner.map((end, axis) => (end ? by[axis] : -by[axis]));
    const factor = 1 + (wider * crop[2] + taller * crop[3]) / (crop[2] ** 2 + crop[3] ** 2);
    return this.placed(cut.size, crop[2] * Math.min(factor, most), fixed, corner.map((end) => 1 - end));
  },

  show({ source_wh: [width, height], sizes }) {
    this.picture.style.setProperty("--shape", width / height);
    byId("cut-sizes").replaceChildren(...sizes.map((size) =>
      h("button", { type: "button", onclick: () => cutter.change(this.scaled(cutter.cut, 1, size)) }, size.join("×"))));
  },

  draw(cut) {
    const [crop, { source_wh: frame, sizes }] = [this.of(cut), cutter.scene];
    const [left, top, width, height] = crop.map((value, at) => `${(100 * value) / frame[at % 2]}%`);
    Object.assign(this.box.style, { left, top, width, height });
    this.box.classList.toggle("guess", !cut.crop);
    sizes.forEach((size, at) => byId("cut-sizes").children[at].setAttribute("aria-pressed", Boolean(cut.crop) && size === cut.size));
    byId("cut-auto").setAttribute("aria-pressed", !cut.crop);
    const [[x, y, wide, tall], enlarged] = [crop.map(Math.round), cut.size[0] / crop[2]];
    byId("cut-crop").textContent = cut.crop ? `${wide}×${tall} px at ${x}, ${y}` : "chosen automatically";
    byId("cut-enlarged").textContent = cut.crop && enlarged >= 1.05 ? `enlarged ${enlarged.toFixed(1)} times` : "";
    byId("cut-enlarged").className = enlarged > 1.5 ? "doubt" : "soft";
  },

  drawResult(cut, video) {
    const [canvas, scale] = [byId("result"), video.videoWidth / cutter.scene.source_wh[0]];
    const [width, height] = cut.size.map((side) => Math.round((400 * side) / Math.max(...cut.size)));
    if (canvas.width !== width || canvas.height !== height) Object.assign(canvas, { width, height });
    canvas.getContext("2d").drawImage(video, ...this.of(cut).map((value) => value * scale), 0, 0, width, height);
  },
};

onDrag(cutCrop.box, (down) => {
  const [cut, corner] = [cutter.cut, down.target.dataset.corner];
  const scale = cutter.scene.source_wh[0] / cutCrop.picture.clientWidth;
  return (event) => {
    const by = [(event.clientX - down.clientX) * scale, (event.clientY - down.clientY) * scale];
    cutter.change(corner ? cutCrop.pulled(cut, [...corner].map(Number), by) : cutCrop.moved(cut, ...by), cut);
  };
});
