// The timeline of one source: a line per person, and a bar per stretch.

const LINE_PX = 22, AXIS_PX = 18;
const TICKS_S = [1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 21600, 86400];

// A time in a video, as players show it.
function clock(seconds, decimals = 1) {
  const rounded = Number(seconds.toFixed(decimals)), minutes = Math.floor(rounded / 60);
  const rest = (rounded - 60 * minutes).toFixed(decimals).padStart(decimals ? decimals + 3 : 2, "0");
  return `${minutes < 60 ? minutes : `${Math.floor(minutes / 60)}:${String(minutes % 60).padStart(2, "0")}`}:${rest}`;
}

// A duration in the unit that suits the whole that it is part of, unless it would vanish there.
function amount(seconds, total = seconds) {
  const [unit, size, digits] = total >= 3 * 3600 && seconds >= 360 ? ["h", 3600, 2] : total >= 180 && seconds >= 60 ? ["min", 60, 1] : ["s", 1, 1];
  return `${(seconds / size).toLocaleString("en", { minimumFractionDigits: digits, maximumFractionDigits: digits })} ${unit}`;
}

// A stretch as build.py packed it. `cause` and `clip` are positions.
function stretchOf([t0, t1, line, lane, cause, why, clip, sample, estimated, face, located, at, picture]) {
  return { t0, t1, line, lane, cause, why, clip, sample, estimated, face, located, at, picture };
}

// The frame of a stretch that has one of the `pictures`, with a box around its person's face.
// If the face could not be `located` in this frame, the box is dashed, and marks where the face usually is.
// Without a time, it is the cropped picture of the stretch's sample.
function frameOf({ face, located, at, picture }, pictures) {
  const box = face && at !== null ? h("span", located ? { class: "face" } : { class: "face usual", title: "The face's usual position in this shot. It may be elsewhere in this frame." }) : null;
  if (box) Object.assign(box.style, { left: `${face[0] / 10}%`, top: `${face[1] / 10}%`, width: `${(face[2] - face[0]) / 10}%`, height: `${(face[3] - face[1]) / 10}%` });
  const image = h("img", { src: `data:image/jpeg;base64,${pictures[picture]}`, alt: at === null ? "A frame of the sample" : `The frame at ${clock(at)}` });
  const frame = h("span", { class: "frame" }, image, box, h("span", { class: "at" }, at === null ? "sample" : clock(at)));
  image.addEventListener("load", () => frame.style.setProperty("--shape", image.naturalWidth / image.naturalHeight));
  return frame;
}

class Timeline {
  // `source` is an entry of the list, and `drawn` what build.py packed for it. `choose` is told what the user chooses.
  // `portraits` has pictures of people by their id.
  constructor(source, drawn, causes, choose, portraits) {
    this.source = source;
    this.note = drawn.note;
    this.choose = choose;
    this.stretches = drawn.stretches.map(stretchOf).map((stretch) => ({ ...stretch, cause: causes[stretch.cause], clip: drawn.clips[stretch.clip] }));
    const people = drawn.people?.known.map(([id, name]) => ({ id, name }));
    if (people) this.stretches.forEach((stretch, at) => { stretch.person = people[drawn.people.of[at]] ?? null; });
    this.start = this.stretches[0].t0;
    this.length = this.stretches.reduce((end, { t1 }) => Math.max(end, t1), 0) - this.start;
    this.lines = this.stretches.reduce((most, { line }) => Math.max(most, line), 0) + 1;
    this.zoom = 1;
    this.chosen = null;
    this.axis = svg("g", { class: "axis" });
    this.mark = svg("rect", { class: "mark", hidden: true });
    this.picture = svg("svg", { height: this.lines * LINE_PX + AXIS_PX, "aria-hidden": "true", onclick: (event) => this.#click(event) },
      this.#bars(), this.axis, this.mark);
    this.track = h("div", {
      class: "track", tabindex: "0", role: "application", "aria-label": `Timeline of ${source.key}. Use the arrow keys to select a time span.`,
      onkeydown: (event) => this.#key(event),
      onfocus: () => { if (this.track.matches(":focus-visible")) this.select(this.chosen ?? this.stretches[0]); },
    }, this.picture);
    const zoom = (text, name, by) => h("button", { type: "button", "aria-label": `${name}: ${source.key}`, onclick: () => this.#zoomBy(by) }, text);
    this.buttons = [zoom("−", "Zoom out", 1 / 3), zoom("+", "Zoom in", 3)];
    const kept = source.seconds.get(causes.findIndex(({ outcome }) => outcome === "kept")) ?? 0;
    this.forCause = h("span");
    this.causes = causes;
    this.element = h("li", { class: "timeline" },
      h("header", {},
        h("bdi", { class: "source", title: source.key.startsWith(`${source.dataset}/`) ? source.key : `${source.dataset}: ${source.key}` }, source.key),
        h("span", { class: "unit" }, this.forCause, source.total ? `${amount(source.total - kept, source.total)} not kept; ${amount(kept, source.total)} of ${amount(source.total)} kept, ${percent.format(kept / source.total)}` : "length unknown"),
        this.length > 30 ? h("span", { class: "zoom" }, this.buttons) : null),
      people ? h("div", { class: "lined" }, this.#names(people.slice(0, drawn.people.own), portraits), this.track) : this.track);
    this.#zoomBy(1);
  }

  // Who is in each line.
  #names(people, portraits) {
    return h("ol", { class: "names" },
      people.map(({ id, name }) => h("li", { title: name === null ? id : `${name}, ${id}` }, portrait(portraits.get(id)),
        name === null ? h("code", {}, id) : h("bdi", {}, name.slice(name.indexOf("/") + 1)))),
      this.lines > people.length ? h("li", { class: "unit" }, "others") : null);
  }

  #bars() {
    const group = svg("g");
    const shared = this.lines > 1 ? this.#overlapping() : new Set();
    for (const stretch of this.stretches) {
      // What concerns the whole picture covers all lines.
      const lines = stretch.lane === null && !shared.has(stretch) ? this.lines : 1;
      stretch.box = {
        x: this.#x(stretch.t0), width: this.length ? `${100 * (stretch.t1 - stretch.t0) / this.length}%` : "100%",
        y: (lines > 1 ? 0 : stretch.line) * LINE_PX + 1, height: lines * LINE_PX - 2,
      };
      const kind = `${stretch.cause.colour}${stretch.estimated ? " guessed" : ""}`;
      stretch.bar = svg("rect", { ...stretch.box, class: kind }, svg("title", {}, [`${clock(stretch.t0)} ${stretch.cause.label}`, stretch.why].filter((text) => text && text !== stretch.cause.label).join(": ")));
      group.append(stretch.bar);
    }
    return group;
  }

  // The stretches that share some time with another one.
  #overlapping() {
    const found = new Set();
    let longest = null;
    for (const stretch of this.stretches) {
      if (longest && longest.t1 > stretch.t0 + 0.05) found.add(longest).add(stretch);
      if (!longest || stretch.t1 > longest.t1) longest = stretch;
    }
    return found;
  }

  #x(time) { return `${100 * (time - this.start) / (this.length || 1)}%`; }

  #zoomBy(factor) {
    const { track } = this;
    const middle = this.chosen ? ((this.chosen.t0 + this.chosen.t1) / 2 - this.start) / this.length : (track.scrollLeft + track.clientWidth / 2) / track.scrollWidth;
    const most = Math.max(1, this.length / 20);
    this.zoom = Math.min(most, Math.max(1, this.zoom * factor));
    this.picture.style.width = `${100 * this.zoom}%`;
    [this.buttons[0].disabled, this.buttons[1].disabled] = [this.zoom === 1, this.zoom === most];
    // Gaps between the bars would hide the bars themselves.
    this.picture.classList.toggle("dense", this.length / this.zoom > 600);
    const step = TICKS_S.find((seconds) => seconds >= this.length / this.zoom / 8) ?? this.length;
    const y = this.lines * LINE_PX;
    this.axis.replaceChildren();
    for (let time = Math.ceil(this.start / step) * step; time < this.start + this.length - step / 3; time += step) {
      const x = this.#x(time);
      this.axis.append(svg("line", { x1: x, x2: x, y1: y, y2: y + 13 }), svg("text", { x, dx: 3, y: y + 13 }, clock(time, 0)));
    }
    if (track.isConnected) track.scrollLeft = middle * track.scrollWidth - track.clientWidth / 2;
  }

  // A bar may be thinner than a pixel, so the nearest one counts.
  #click(event) {
    const place = this.picture.getBoundingClientRect();
    const time = this.start + this.length * (event.clientX - place.left) / place.width;
    const y = Math.max(0, Math.min(event.clientY - place.top, this.lines * LINE_PX - 1));
    this.select(this.#nearest(time, Math.floor(y / LINE_PX)) ?? this.stretches[0]);
  }

  #inLine(line) {
    return this.stretches.filter(({ box }) => box.y <= line * LINE_PX + 1 && line * LINE_PX < box.y + box.height);
  }

  #nearest(time, line) {
    const away = ({ t0, t1 }) => Math.max(t0 - time, time - t1);
    return this.#inLine(line).reduce((best, one) => (best && away(best) <= away(one) ? best : one), null);
  }

  #key(event) {
    if (event.ctrlKey || event.metaKey || event.altKey) return;
    const now = this.chosen ?? this.stretches[0];
    // A bar across all lines is left in the line in which it was entered.
    const line = this.#inLine(this.line).includes(now) ? this.line : now.line;
    const own = this.#inLine(line), at = own.indexOf(now);
    const across = (to) => { const found = this.#nearest((now.t0 + now.t1) / 2, to); if (found) this.select(found, to); };
    const along = (to) => this.select(own[Math.max(0, Math.min(to, own.length - 1))], line);
    const action = {
      ArrowLeft: () => along(at - 1), ArrowRight: () => along(at + 1), Home: () => along(0), End: () => along(Infinity),
      ArrowUp: () => across(line - 1), ArrowDown: () => across(line + 1),
      "+": () => this.#zoomBy(3), "=": () => this.#zoomBy(3), "-": () => this.#zoomBy(1 / 3),
    }[event.key];
    if (!action) return;
    event.preventDefault();
    event.stopPropagation();
    action();
  }

  select(stretch, line = stretch.line) {
    this.chosen = stretch;
    this.line = line;
    for (const [name, value] of Object.entries(stretch.box)) this.mark.setAttribute(name, value);
    this.mark.removeAttribute("hidden");
    const { track } = this;
    const [left, right] = [stretch.t0, stretch.t1].map((time) => track.scrollWidth * (time - this.start) / this.length);
    if (right < track.scrollLeft + 2 || left > track.scrollLeft + track.clientWidth - 2) track.scrollLeft = left - track.clientWidth / 2;
    this.choose(this, stretch);
  }

  unselect() { this.mark.setAttribute("hidden", ""); }

  // Fades all bars but those of `cause`; none if it is null. The list is then sorted by that cause's time, so it is shown first.
  stress(cause) {
    const { seconds, total } = this.source;
    this.forCause.textContent = cause && total ? `${cause.label}: ${amount(seconds.get(this.causes.indexOf(cause)), total)} · ` : "";
    for (const stretch of this.stretches) stretch.bar.classList.toggle("faded", cause !== null && stretch.cause !== cause);
  }
}
