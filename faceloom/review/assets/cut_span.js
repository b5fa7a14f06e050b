// The time of a cut, on a timeline. A cut is { start, frames, size, crop }; times are seconds in the source.

const TOUCHING_S = 0.1; // a clip that a cut overlaps by more is removed

const cutSpan = {
  track: byId("timeline"),
  bar: byId("span"),

  seconds: (frames) => frames / cutter.scene.fps,
  end(cut) { return cut.start + this.seconds(cut.frames); },

  // The time that is both shown and allowed.
  get room() {
    const { shown_s: shown, room_s: room } = cutter.scene;
    return [Math.max(shown[0], room[0]), Math.min(shown[1], room[1])];
  },

  // The trainer's length that is nearest to `wanted` seconds, among the lengths of at most `most`.
  length(wanted, most) {
    const { lengths } = cutter.scene;
    const off = (frames) => Math.abs(this.seconds(frames) - wanted);
    return lengths.reduce((best, frames) => (this.seconds(frames - 1) <= most && off(frames) < off(best) ? frames : best));
  },

  // It begins at one of the source's frames that the build has analysed.
  placed(start, frames) {
    const [[low, high], { step_s: step, frame_s: frame, room_s: [first] }] = [this.room, cutter.scene];
    const [least, wanted, most] = [low, start, high - this.seconds(frames)].map((time) => (time - first) / step);
    const steps = clamp(Math.round(wanted), Math.ceil(least - 0.01), Math.floor(most + 0.01));
    return { start: first + Math.round((steps * step) / frame - 0.001) * frame, frames };
  },

  moved(cut, by) { return this.placed(cut.start + by, cut.frames); },
  until(cut, end) { return this.placed(cut.start, this.length(end - cut.start, this.room[1] - cut.start)); },

  from(cut, start) {
    const frames = this.length(this.end(cut) - start, this.end(cut) - this.room[0]);
    return this.placed(this.end(cut) - this.seconds(frames), frames);
  },

  longer(cut, steps) {
    const { lengths } = cutter.scene;
    const wanted = lengths[lengths.indexOf(cut.frames) + steps] ?? cut.frames;
    return this.placed(cut.start, this.length(this.seconds(wanted), this.room[1] - this.room[0]));
  },

  lay(element, start, end = start) {
    const [low, high] = cutter.scene.shown_s;
    const [left, right] = [start, end].map((time) => clamp((time - low) / (high - low), 0, 1));
    Object.assign(element.style, { left: `${100 * left}%`, width: `${100 * (right - left)}%` });
    return element;
  },

  timeAt({ clientX }) {
    const [{ left, width }, [low, high]] = [this.track.getBoundingClientRect(), cutter.scene.shown_s];
    return low + ((clientX - left) / width) * (high - low);
  },

  show({ shown_s: [low, high], room_s: room, others }) {
    const every = Math.ceil(((high - low) * 56) / this.track.clientWidth);
    const ticks = [];
    for (let time = Math.ceil(low / every) * every; time < high - every / 2; time += every) ticks.push(time);
    byId("marks").replaceChildren(
      ...ticks.map((time) => this.lay(h("span", { class: "second" }, clock(time, 0)), time)),
      ...[[low, room[0]], [room[1], high]].map((span) => this.lay(h("span", { class: "beyond", title: "The sample cannot extend into this part" }), ...span)),
      ...others.map((span) => this.lay(h("span", { class: "other" }), ...span)),
    );
    byId("cut-earlier").hidden = room[0] > low - 0.1;
    byId("cut-later").hidden = room[1] < high + 0.1;
  },

  draw(cut) {
    this.lay(this.bar, cut.start, this.end(cut));
    byId("marks").querySelectorAll(".other").forEach((mark, at) => {
      const [start, end] = cutter.scene.others[at];
      const isLost = mark.classList.toggle("lost", Math.min(end, this.end(cut)) - Math.max(start, cut.start) > TOUCHING_S);
      mark.textContent = isLost ? "this sample will be removed" : "another sample";
    });
    byId("cut-time").textContent = `${clock(cut.start, 2)} to ${clock(this.end(cut), 2)}`;
    byId("cut-length").textContent = `${cut.frames} frames, ${this.seconds(cut.frames).toFixed(2)} s`;
  },

  // A second video fills the strip, so that the first can play meanwhile.
  film: h("video", { preload: "auto" }),
  drawFilm(source) {
    const [canvas, film] = [byId("film"), this.film];
    Object.assign(canvas, { width: canvas.clientWidth * devicePixelRatio, height: canvas.clientHeight * devicePixelRatio });
    const width = Math.ceil((canvas.height * source.videoWidth) / source.videoHeight);
    let left = 0;
    film.onloadeddata = () => { film.currentTime = Math.min((left + width / 2) / canvas.width, 0.999) * film.duration; };
    film.onseeked = () => {
      canvas.getContext("2d").drawImage(film, left, 0, width, canvas.height);
      if ((left += width) < canvas.width) film.onloadeddata();
    };
    film.src = source.src;
  },
};

onDrag(cutSpan.track, (down) => {
  const { edge } = down.target.dataset;
  if (!cutSpan.bar.contains(down.target)) {
    cutter.stopAt(cutSpan.timeAt(down));
    return (event) => cutter.stopAt(cutSpan.timeAt(event));
  }
  const cut = cutter.cut;
  return (event) => {
    const by = cutSpan.timeAt(event) - cutSpan.timeAt(down);
    if (edge === "end") cutter.change(cutSpan.until(cut, cutSpan.end(cut) + by), cut);
    else cutter.change(edge ? cutSpan.from(cut, cut.start + by) : cutSpan.moved(cut, by), cut);
  };
});
