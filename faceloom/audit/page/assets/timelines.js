// The timelines of the sources, and the frame of the chosen stretch.

const SOURCES_A_PAGE = 8, COLOURS_SHOWN = 12;

class Timelines {
  constructor(time, listed, causes, people) {
    this.portraits = new Map(people?.shown.map(({ person, picture }) => [person, picture]));
    this.time = time;
    this.causes = causes;
    this.sources = listed.map(([dataset, key, seconds], number) =>
      ({ dataset, key, number, seconds: new Map(seconds), total: seconds.reduce((sum, [, each]) => sum + each, 0) }));
    this.chunks = new Map();
    this.cause = null;
    this.shown = [];
    this.turn = 0;
    this.search = h("input", { type: "text", placeholder: "Find a video", "aria-label": "Find a video", oninput: () => this.show(0) });
    this.all = h("button", { type: "button", onclick: () => { this.find(""); this.search.focus(); } }, "Show all");
    this.count = h("span", { class: "unit", role: "status" });
    this.pages = [["Previous", -1], ["Next", 1]].map(([text, by]) => h("button", { type: "button", hidden: listed.length <= SOURCES_A_PAGE, onclick: () => this.show(this.page + by) }, text));
    this.list = h("ol", { class: "sources" });
    this.viewer = h("figure", { class: "viewer", "aria-live": "polite" });
    this.entries = causes.map((cause, at) => h("button", {
      type: "button", hidden: at >= COLOURS_SHOWN, onclick: () => this.choose(this.cause === cause ? null : cause),
    }, swatch(cause), cause.name));
    this.element = h("section", { class: "time" },
      h("header", {}, h("h2", {}, "Timelines"), h("p", { class: "intro" }, "The videos with the most unused footage come first. Click a reason to see only where it applies, and click it again to see everything.")),
      h("div", { class: "colours" }, this.entries, moreButton(this.entries)),
      listed.length < time.sources ? h("p", { class: "note" }, `The totals cover all videos, but only ${whole.format(listed.length)} have a timeline: those with the most unused footage, overall and for each reason. To see another one, pass --frames-of VIDEO to faceloom audit.`) : null,
      h("div", { class: "beside" },
        h("div", {},
          h("div", { class: "finder" }, this.search, this.all, this.count, this.pages),
          this.list,
          h("p", { class: "unit keys" }, people ? "Each main person in a video has their own row, and the others share rows." : "Each person in the frame has their own row.", " Click a time span, or use ", ["←", "→", "↑", "↓"].map((key) => h("kbd", {}, key)), "; ", h("kbd", {}, "+"), h("kbd", {}, "−"), " zoom.")),
        this.viewer));
  }

  // Shows only where `cause` applies, or everything if it is null.
  choose(cause) {
    this.cause = cause;
    return this.show(0);
  }

  // Shows the source with the name `text`, or else those whose name contains it, and only where `cause` applies if there is one.
  find(text, cause = null) {
    this.search.value = text;
    return this.choose(cause);
  }

  #drawn(number) {
    const chunk = Math.floor(number / this.time.chunk);
    if (!this.chunks.has(chunk)) this.chunks.set(chunk, unpackJson(this.time.chunks[chunk]));
    return this.chunks.get(chunk).then((sources) => sources[number % this.time.chunk]);
  }

  // Shows a page of the sources that match. They are listed by lost seconds, and with a cause by its seconds.
  async show(page) {
    const turn = ++this.turn, { cause } = this, at = this.causes.indexOf(cause), text = this.search.value.trim().toLowerCase();
    const named = this.sources.filter(({ key }) => key === this.search.value.trim());
    const matching = named.length ? named : this.sources.filter(({ key }) => key.toLowerCase().includes(text));
    const found = matching.filter(({ seconds }) => !cause || seconds.has(at));
    if (cause) found.sort((a, b) => b.seconds.get(at) - a.seconds.get(at));
    const first = page * SOURCES_A_PAGE, sources = found.slice(first, first + SOURCES_A_PAGE);
    const drawn = await Promise.all(sources.map(({ number }) => this.#drawn(number)));
    if (turn !== this.turn) return;
    this.page = page;
    const before = new Map(this.shown.map((timeline) => [timeline.source, timeline]));
    this.shown = sources.map((source, i) => before.get(source) ?? new Timeline(source, drawn[i], this.causes, (...chosen) => this.#view(...chosen), this.portraits));
    this.shown.forEach((timeline) => timeline.stress(cause));
    this.list.replaceChildren(...this.shown.map(({ element }) => element));
    this.entries.forEach((entry, i) => entry.setAttribute("aria-pressed", i === at));
    if (cause) this.entries[at].hidden = false;
    this.all.hidden = !text && !cause;
    const range = found.length > SOURCES_A_PAGE ? `${whole.format(first + 1)} to ${whole.format(first + sources.length)} of ` : "";
    this.count.textContent = !found.length ? "No video matches." : `${range}${howMany(found.length, "video")}${this.all.hidden ? "" : `, filtered from ${whole.format(this.sources.length)}`}`;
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
      frame = frameOf(stretch, this.time.pictures);
    } else if (timeline.note || t1 <= t0) {
      frame = h("p", { class: "gone" }, `No frame: ${timeline.note || "the video could not be opened"}.`);
    } else {
      frame = h("div", { class: "gone" }, h("p", {}, "This page has no frame of this time span. To write a page that includes it, run:"),
        h("code", {}, `faceloom audit ${this.time.dataset} --frames-of ${stretch.clip} --out frames.html`));
    }
    const person = stretch.person === undefined && lane !== null && (face || stretch.located) && timeline.lines > 1 ? ` · person ${lane + 1}` : "";
    // The message of a failure needs a subject, as in "is truncated". The video's name might push it out of view.
    const subject = cause.outcome === "failed" ? "This file: " : null;
    this.viewer.replaceChildren(h("div", { class: "screen" }, frame), h("figcaption", {},
      h("h3", {}, swatch(cause), cause.label, " ", cause.because ? h("code", {}, cause.because) : null),
      stretch.why && stretch.why !== cause.label ? h("p", { class: "reason" }, subject, stretch.why) : null,
      h("p", { class: "when" }, t1 > t0 ? `${clock(t0)} to ${clock(t1)} · ${amount(t1 - t0)}${person}` : "length unknown"),
      stretch.person ? h("p", { class: "who" }, stretch.person.name === null ? "person" : h("bdi", {}, stretch.person.name), " ", h("code", {}, stretch.person.id)) : null,
      stretch.estimated ? h("p", { class: "unit" }, "The position of this sample in the video was not recorded, so it is estimated.") : null,
      h("p", { class: "unit" }, h("bdi", { class: "source" }, timeline.source.key)),
      h("p", { class: "unit" }, stretch.sample ? "sample " : "video id ", h("code", {}, stretch.sample ?? stretch.clip))));
  }
}
