// Where the time went: the costs in order, the timelines of the sources, and the frame of the chosen stretch.

const SOURCES_A_PAGE = 8, RULE_COLOURS = 9, COSTS_SHOWN = 11;

class Timelines {
  constructor(time, listed) {
    this.time = time;
    let rules = 0, unused = 0;
    this.causes = time.spent.map((cost) => ({
      ...cost,
      colour: cost.outcome === "rejected" ? `rule${Math.min(rules++, RULE_COLOURS)}` : cost.outcome === "unused" ? `unused${Math.min(unused++, 1)}` : cost.outcome,
    }));
    this.sources = listed.map(([dataset, key, seconds], number) =>
      ({ dataset, key, number, seconds: new Map(seconds), total: seconds.reduce((sum, [, each]) => sum + each, 0) }));
    this.chunks = new Map();
    this.cause = null;
    this.shown = [];
    this.turn = 0;
    this.search = h("input", { type: "text", placeholder: "Find a source", "aria-label": "Find a source", oninput: () => this.show(0) });
    this.count = h("span", { class: "unit", role: "status" });
    this.pages = [["Previous", -1], ["Next", 1]].map(([text, by]) => h("button", { type: "button", onclick: () => this.show(this.page + by) }, text));
    this.list = h("ol", { class: "sources" });
    this.viewer = h("figure", { class: "viewer", "aria-live": "polite" });
    const notes = [];
    if (time.clips_of_unknown_length) notes.push(`${whole.format(time.clips_of_unknown_length)} ${noun(time.clips_of_unknown_length, "clip")} of unknown length ${time.clips_of_unknown_length === 1 ? "is" : "are"} not counted.`);
    if (time.estimated_samples) notes.push(`Kept time is estimated for ${whole.format(time.estimated_samples)} ${noun(time.estimated_samples, "sample")}, whose place the ledger does not record.`);
    if (listed.length < time.sources) notes.push(`The totals cover all sources, the timelines a random ${whole.format(listed.length)} of them. For another one, add --frames-of SOURCE to faceloom audit.`);
    this.total = h("div", { class: "total", "aria-hidden": "true" });
    this.costs = h("div", { class: "costs" });
    const each = h("input", { type: "checkbox", onchange: () => this.#account(each.checked ? "person_seconds" : "seconds") });
    this.#account("seconds");
    this.element = h("section", { class: "time" },
      h("header", {}, h("h2", {}, "Where the time went"),
        h("p", { class: "intro" }, "Each ",
          term("second counts once", ["A second is kept if anybody in it is kept. Otherwise it is split equally between the people who lose it.", "These are the ledger's decisions: the sliders below do not change them."], "span"),
          ". Choose a reason to see where it applies."),
        h("label", { hidden: !time.spent.some((cost) => cost.person_seconds > cost.seconds + 0.01) }, each, " count each person")),
      this.total,
      this.costs,
      notes.length ? h("p", { class: "note" }, notes.join(" ")) : null,
      h("div", { class: "beside" },
        h("div", {},
          h("div", { class: "finder", hidden: listed.length <= SOURCES_A_PAGE }, this.search, this.count, this.pages),
          this.list,
          h("p", { class: "unit keys" }, "A line is a person, counted in reading order in each shot. Click a stretch, or use ", ["←", "→", "↑", "↓"].map((key) => h("kbd", {}, key)), "; ", h("kbd", {}, "+"), h("kbd", {}, "−"), " zoom.")),
        this.viewer));
  }

  // Draws the costs in the order of `measure`: seconds, or person_seconds.
  #account(measure) {
    const causes = [...this.causes].sort((a, b) => (b.outcome === "kept") - (a.outcome === "kept") || b[measure] - a[measure]);
    const total = causes.reduce((sum, cause) => sum + cause[measure], 0), unit = this.time.seconds;
    this.total.replaceChildren(...causes.map((cause) => {
      const part = h("span", { class: cause.colour, title: cause.label });
      part.style.flexGrow = cause[measure] / (total || 1);
      return part;
    }));
    const entries = causes.map((cause, at) => (cause.entry = h("button", {
      type: "button", "aria-pressed": String(cause === this.cause), hidden: at >= COSTS_SHOWN && cause !== this.cause,
      title: `${cause.because || cause.outcome}, in ${whole.format(cause.sources)} ${noun(cause.sources, "source")}`,
      onclick: () => { this.cause = this.cause === cause ? null : cause; this.show(0); },
    },
    h("span", { class: `swatch ${cause.colour}` }),
    h("span", { class: "label" }, cause.outcome === "failed" ? `failed: ${cause.because}` : cause.label),
    h("span", { class: "number" }, amount(cause[measure], unit)),
    h("span", { class: "number unit" }, percent.format(cause[measure] / (total || 1))))));
    const rest = entries.filter(({ hidden }) => hidden);
    const more = h("button", { type: "button", class: "more", hidden: !rest.length, onclick: () => { rest.forEach((entry) => { entry.hidden = false; }); rest[0].focus(); more.remove(); } },
      `${rest.length} more ${noun(rest.length, "reason")}`);
    this.costs.replaceChildren(...entries, more);
  }

  #drawn(number) {
    const chunk = Math.floor(number / this.time.chunk);
    if (!this.chunks.has(chunk)) this.chunks.set(chunk, unpackJson(this.time.chunks[chunk]));
    return this.chunks.get(chunk).then((sources) => sources[number % this.time.chunk]);
  }

  // Shows a page of the sources that match. With a cause, those that lose most to it come first.
  async show(page) {
    const turn = ++this.turn, { cause } = this, at = this.causes.indexOf(cause), text = this.search.value.trim().toLowerCase();
    const found = this.sources.filter(({ key, seconds }) => (!cause || seconds.has(at)) && key.toLowerCase().includes(text));
    if (cause) found.sort((a, b) => b.seconds.get(at) - a.seconds.get(at));
    const first = page * SOURCES_A_PAGE, sources = found.slice(first, first + SOURCES_A_PAGE);
    const drawn = await Promise.all(sources.map(({ number }) => this.#drawn(number)));
    if (turn !== this.turn) return;
    this.page = page;
    const before = new Map(this.shown.map((timeline) => [timeline.source, timeline]));
    this.shown = sources.map((source, i) => before.get(source) ?? new Timeline(source, drawn[i], this.causes, (...chosen) => this.#view(...chosen)));
    this.shown.forEach((timeline) => timeline.stress(cause));
    this.list.replaceChildren(...this.shown.map(({ element }) => element));
    this.causes.forEach((one) => one.entry.setAttribute("aria-pressed", one === cause));
    this.count.textContent = found.length ? `${whole.format(first + 1)} to ${whole.format(first + sources.length)} of ${whole.format(found.length)}` : "No source matches.";
    [this.pages[0].disabled, this.pages[1].disabled] = [page === 0, first + SOURCES_A_PAGE >= found.length];
    // Start with what tells most: a long stretch that has a frame.
    const wanted = cause ?? this.causes[0];
    const worth = ({ cause: its, picture, t0, t1 }) => (its === wanted) * 2e9 + (picture !== null) * 1e9 + t1 - t0;
    let best = null;
    for (const timeline of this.shown) {
      for (const stretch of timeline.stretches) if (!best || worth(stretch) > worth(best[1]) + 0.01) best = [timeline, stretch];
    }
    if (best) best[0].select(best[1]);
    else this.viewer.replaceChildren();
  }

  #view(timeline, stretch) {
    for (const other of this.shown) if (other !== timeline) other.unselect();
    const { t0, t1, cause, lane, face, picture } = stretch;
    let frame;
    if (picture !== null) {
      const box = face && h("span", { class: "face" });
      if (box) Object.assign(box.style, { left: `${face[0] / 10}%`, top: `${face[1] / 10}%`, width: `${(face[2] - face[0]) / 10}%`, height: `${(face[3] - face[1]) / 10}%` });
      frame = h("div", { class: "frame" }, h("img", { src: `data:image/jpeg;base64,${this.time.pictures[picture]}`, alt: `The frame at ${clock(stretch.at)}` }), box,
        h("span", { class: "at" }, clock(stretch.at)));
      const image = frame.firstChild;
      image.addEventListener("load", () => frame.style.setProperty("--shape", image.naturalWidth / image.naturalHeight));
    } else if (timeline.note || t1 <= t0) {
      frame = h("p", { class: "gone" }, `No frame: ${timeline.note || "the clip could not be opened"}.`);
    } else {
      frame = h("div", { class: "gone" }, h("p", {}, "This page has no frame of this stretch. For one that has, run:"),
        h("code", {}, `faceloom audit ${this.time.dataset} --frames-of ${stretch.clip} --out frames.html`));
    }
    const person = lane !== null && face && timeline.lines > 1 ? ` · person ${lane + 1}` : "";
    this.viewer.replaceChildren(h("div", { class: "screen" }, frame), h("figcaption", {},
      h("h3", {}, h("span", { class: `swatch ${cause.colour}` }), cause.label, " ", cause.because ? h("code", {}, cause.because) : null),
      stretch.why && stretch.why !== cause.label ? h("p", { class: "reason" }, stretch.why) : null,
      h("p", { class: "when" }, t1 > t0 ? `${clock(t0)} to ${clock(t1)} · ${amount(t1 - t0)}${person}` : "length unknown"),
      stretch.estimated ? h("p", { class: "unit" }, "The ledger does not record where this sample lies; its place is a guess.") : null,
      h("p", { class: "unit" }, h("bdi", { class: "source" }, timeline.source.key)),
      h("p", { class: "unit" }, stretch.sample ? "sample " : "clip ", h("code", {}, stretch.sample ?? stretch.clip))));
  }
}

async function timeSection(time) {
  const timelines = new Timelines(time, await unpackJson(time.listed));
  await timelines.show(0);
  return timelines.element;
}
