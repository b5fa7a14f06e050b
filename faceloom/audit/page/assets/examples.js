// The examples: samples, and then rejected footage by rule.
class Examples {
  constructor(contents, reviews) {
    this.paused = matchMedia("(prefers-reduced-motion: reduce)").matches;
    this.cards = contents.examples.map((example, i) => this.#card(example, reviews, i));
    this.button = h("button", { type: "button", hidden: !this.cards.some(({ video }) => video), onclick: () => this.#pauseAll(!this.paused) });
    const groups = new Map();
    contents.examples.forEach((example, i) => groups.set(example.rule, [...(groups.get(example.rule) ?? []), this.cards[i]]));
    this.element = h("section", { class: "examples" },
      h("header", {}, h("h2", {}, "Examples"), this.button),
      h("p", { class: "intro" }, `Kept footage is shown as ${contents.exported ? "exported clips, with their prompts" : "stored samples"}. For each filter, the page shows the rejected time span that is nearest to the threshold, and some random ones. A yellow box marks the usual position of the face that was rejected.`),
      contents.shifts.map((note) => h("p", { class: "note" }, `${note[0].toUpperCase()}${note.slice(1)}.`)),
      this.cards.length ? reviews.element : null,
      h("div", { class: "groups" }, [...groups].map(([rule, cards]) => h("section", {},
        rule < 0 ? h("h3", { class: "kept" }, "kept") : h("h3", {}, `${contents.rules[rule].label} `, term(contents.rules[rule].name, contents.rules[rule].asks)),
        h("div", { class: "row" }, cards.map(({ element }) => element))))));
    this.#pauseAll(this.paused);
    const watcher = new IntersectionObserver((entries) => entries.forEach(({ target, isIntersecting }) => {
      const card = this.cards.find(({ video }) => video === target);
      card.seen = isIntersecting;
      this.#play(card);
    }));
    for (const { video } of this.cards) if (video) watcher.observe(video);
  }

  #card(example, reviews, i) {
    const card = { paused: false, seen: false, video: null };
    let picture = h("p", { class: "gone" }, example.note || "no preview");
    if (example.video) {
      card.source = `data:video/mp4;base64,${example.video}`;
      card.video = h("video", { muted: true, loop: true, playsinline: true, preload: "none" });
      card.video.muted = true;
      card.button = h("button", { type: "button", class: "preview", onclick: () => { card.paused = !card.paused; this.#play(card); } }, card.video);
      picture = card.button;
    }
    card.id = h("p", { class: "id" }, example.rule < 0 ? "sample " : "video id ", h("code", {}, example.clip));
    const why = example.why === null ? null : h("p", { class: "why" }, example.why);
    const [start, end] = example.span;
    const when = start || end !== null ? h("p", { class: "when" }, `${clock(start)} to ${end === null ? "the end" : clock(end)}`) : null;
    card.name = example.source;
    card.element = h("figure", { class: "example" }, picture,
      h("figcaption", {},
        h("p", { class: "source", title: example.source }, h("bdi", {}, example.source)), when, why,
        example.caption ? h("p", { class: "caption" }, h("bdi", {}, example.caption)) : null,
        example.texts?.length ? h("dl", { class: "added-values texts" }, example.texts.flatMap(([name, text]) =>
          [h("dt", {}, name), h("dd", {}, h("bdi", {}, text))])) : null,
        card.id,
        example.video && example.note ? h("p", { class: "note" }, example.note) : null));
    card.element.append(reviews.controls(i, card.element));
    return card;
  }

  #pauseAll(paused) {
    this.paused = paused;
    this.button.textContent = paused ? "Play previews" : "Pause previews";
    for (const card of this.cards) {
      card.paused = paused;
      this.#play(card);
    }
  }

  #play(card) {
    if (!card.video) return;
    card.button.setAttribute("aria-label", `${card.paused ? "Play" : "Pause"} the preview of ${card.name}`);
    card.button.classList.toggle("paused", card.paused);
    if (!card.seen) return card.video.pause();
    if (!card.video.src) card.video.src = card.source;
    if (!card.paused) card.video.play().catch(() => {});
    else {
      card.video.preload = "auto";
      card.video.pause();
    }
  }
}
