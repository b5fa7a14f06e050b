// The first screen: footage in and out, pictures of what was kept, and the costliest reasons with a frame each.

const REASONS_PICTURED = 5, REASONS_LISTED = 6;

// A link within the page.
function link(text, onclick, name = null) {
  return h("button", { type: "button", class: "link", onclick, "aria-label": name }, text);
}

// Scrolls to a section, and lets the keyboard go on from there.
function goTo(section) {
  const title = document.querySelector(`main > ${section} h2`);
  title.tabIndex = -1;
  title.focus({ preventScroll: true });
  window.scrollBy(0, title.getBoundingClientRect().top - 16);
}

function howMany(number, one) {
  return `${whole.format(number)} ${noun(number, one)}`;
}

// The number of manifest entries that have been processed.
function countEntries({ outcomes }) {
  return Object.values(outcomes).reduce((sum, count) => sum + count, 0);
}

// What one entry of the manifest is called. It is set when the page starts.
let entryNoun = "video";

// The entries are whole videos, unless some are photos, or the list or the build has split videos into segments.
function nameEntries({ sources, photos = 0 }, entries) {
  return entries !== sources + photos ? "segment" : photos ? "file" : "video";
}

// Whether several datasets have a source with the same key. It is set when the page starts.
let hasNamesakes = false;

// How many of the page's sources have each ending, such as `take.mp4` and `day1/take.mp4`.
const endingCounts = new Map();

// The endings of a name, from its file name to the whole.
function listEndings(source) {
  return source.split("/").map((_, at, parts) => parts.slice(-at - 1).join("/"));
}

// Counts the endings of all sources that the page names. Not all of them have a timeline.
function countEndings({ gallery, people, failures, examples, by_rule: rules }, timelines) {
  const sources = new Set([
    ...timelines.sources.map(({ key }) => key),
    ...[...gallery, ...examples, ...failures.flatMap(({ told }) => told)].map(({ source }) => source),
    ...people?.shown.flatMap(({ mostly_in: mostly }) => mostly) ?? [],
    ...rules.cards.flatMap(({ nearest }) => nearest.flat()).map(({ source_key: source }) => source),
  ]);
  for (const ending of [...sources].flatMap(listEndings)) endingCounts.set(ending, (endingCounts.get(ending) ?? 0) + 1);
}

// The name of a source where room is short: its file name, with as many folders as tell it from the others.
// It stays whole if that would hide which dataset it is from.
function shortName(source) {
  return hasNamesakes ? source : listEndings(source).find((ending) => endingCounts.get(ending) === 1) ?? source;
}

// The name of a source, to lie on a picture of it.
function nameTag(source) {
  return h("span", { class: "tag", title: source }, h("bdi", {}, shortName(source)));
}

function heading(contents) {
  const sections = { ...(contents.people?.people ? { People: ".people" } : {}), Timelines: ".time", Filters: ".what-if",
    ...(contents.examples.length ? { Examples: ".examples" } : {}) };
  return h("header", { class: "top" },
    h("h1", {}, contents.title),
    h("p", { class: "provenance" }, `Faceloom ${contents.version} audit · results as of ${contents.written} UTC · `,
      term(`run ${contents.fingerprint.slice(0, 12) || "–"}`, "Fingerprint of the configuration that produced this dataset.", "span")),
    h("nav", { "aria-label": "Sections" }, Object.entries(sections).map(([text, section]) => link(text, () => goTo(section)))));
}

// Where several people are in view, the time of a cause with each of them counted separately. Otherwise empty.
function eachPerson({ seconds, full_seconds: each }, total) {
  return each > seconds + 0.05 ? `${amount(each, total)} counting each person` : "";
}

class Opening {
  constructor(contents, causes, timelines, rules) {
    Object.assign(this, { contents, time: contents.time, samples: contents.samples, causes, timelines, rules });
    this.total = h("div", { class: "total", "aria-hidden": "true" });
    this.counting = h("p", { class: "unit" });
    this.reasons = h("div");
    const each = h("input", { type: "checkbox", onchange: () => this.#account(each.checked ? "full_seconds" : "seconds") });
    this.element = h("section", { class: "opening" },
      this.#warnings().map((text) => h("p", { class: "note" }, text)),
      contents.checks.map(([figure, ...more]) => h("p", { class: "note check" },
        term("Spot check", "Made with faceloom review --spot-check. Ranges are 95 % confidence intervals. The reviewer decided what counts as usable.", "span"),
        ": ", h("strong", {}, figure), ` ${more.join(" ")}`)),
      h("div", { class: contents.gallery.length > 2 ? "yield" : "yield few" }, this.#figures(), this.#gallery()),
      this.total,
      h("header", {}, h("h2", {}, this.samples ? "Why the rest was not kept" : "Why nothing was kept"), this.counting,
        h("label", { hidden: !this.causes.some((cost) => cost.full_seconds > cost.seconds + 0.01) }, each, " count each person separately")),
      this.reasons);
    this.#account("seconds");
  }

  #warnings() {
    const { complete, clips } = this.contents;
    return [
      !complete && `The run is not finished: ${whole.format(countEntries(this.contents))} of ${whole.format(clips)} manifest entries have been processed so far.`,
      this.time.photos && `The footage includes ${howMany(this.time.photos, "photo")}. This page covers only video, so a photo adds no time, and counts as rejected even if it became a still. To see the stills, use faceloom review.`,
    ].filter(Boolean);
  }

  // With failed clips a share is never 100 %, which would say that nothing is missing.
  #share(part) {
    const text = percent.format(part);
    if (text !== percent.format(1) || !this.causes.some(({ outcome }) => outcome === "failed")) return text;
    return part < 1 ? "nearly all" : "all";
  }

  #figures() {
    const { time } = this, { kept, unknown, failed } = this.contents.outcomes, all = countEntries(this.contents);
    const part = (clips, word) => h("span", { title: percent.format(clips / all) }, `${whole.format(clips)} ${word}`);
    const figure = (kind, number, word, ...more) =>
      h("p", { class: `figure ${kind}` }, h("strong", {}, number), " ", h("span", { class: "word" }, word), h("small", {}, more));
    const known = failed && time.clips_of_unknown_length ? "what could be read" : "it";
    const share = time.seconds ? `${this.#share(time.kept_seconds / time.seconds)} of ${known}, in ` : "";
    const guessed = `Kept time is estimated for ${howMany(time.estimated_samples, "sample")}, whose position in the video was not recorded.`;
    const { dropped, review } = this.contents, unmeasured = time.clips_of_unknown_length;
    return h("div", { class: "figures" },
      figure("in", amount(time.seconds), "of footage", `in ${howMany(time.sources, "video")}`,
        ...(unmeasured ? ["; ", term(`${howMany(unmeasured, entryNoun)} of unknown length`, "Videos that could not be opened add no time.", "span")] : [])),
      figure("out", `${time.estimated_samples ? "≈ " : ""}${amount(time.kept_seconds, time.seconds)}`, "kept", `${share}${howMany(this.samples, "sample")}`,
        ...(time.estimated_samples ? ["; ", term("estimated", guessed, "span")] : []),
        ...(dropped ? [", of which ", term(`${whole.format(dropped)} ${dropped === 1 ? "was" : "were"} dropped in review`, "Dropped samples are excluded from exports and new training runs. This page counts what the filters kept, so its figures still include them.", "span")] : [])),
      h("p", { class: "facts" }, `${howMany(all, entryNoun)}: `, part(kept, "with samples"), ", ", part(all - kept - unknown - failed, "rejected"), ", ",
        failed ? link(part(failed, "failed"), () => goTo(".failures")) : "0 failed", unknown ? [", ", part(unknown, "to be processed again")] : null),
      this.contents.training.map((text) => h("p", { class: "facts training" }, `${text}.`)),
      review && this.samples ? h("p", { class: "all", title: review }, "To play all samples: ", h("code", {}, review)) : null,
      h("p", { class: "after" }, link("See each filter and its threshold", () => goTo(".what-if"))));
  }

  #gallery() {
    const { gallery, exported, dropped } = this.contents;
    const pictures = gallery.map(({ source, sample, prompt, picture, note }) => h("li", { title: `${source}, sample ${sample}${prompt ? `\n${prompt}` : ""}` },
      picture ? h("img", { src: `data:image/jpeg;base64,${picture}`, alt: "A frame of a kept sample" }) : h("p", { class: "gone" }, `No image: ${note}`),
      nameTag(source)));
    const list = h("ul", { class: gallery.length > 3 ? "gallery many" : "gallery" }, pictures);
    list.style.setProperty("--across", gallery.length > 8 ? 5 : Math.min(gallery.length, 4));
    const shown = gallery.some(({ picture }) => picture);
    const [all, kind, how] = exported ? [exported, "exported clip", "as the trainer reads it"] : [this.samples - dropped, "sample", "cropped as in the shards"];
    const which = gallery.length < all ? `${gallery.length} random ${kind}s of ${whole.format(all)}, each` : `Every ${kind}${dropped && !exported ? " that was not dropped" : ""},`;
    const none = dropped ? "Nothing: every sample was dropped in review." : "Nothing: this dataset has no samples.";
    return h("div", {},
      h("header", {}, h("h2", {}, "What was kept"), shown ? h("p", { class: "unit" }, `${which} ${how}`) : null),
      shown ? list : h("p", { class: "empty" }, gallery.length ? `No images: ${gallery[0].note}` : none));
  }

  // Draws the causes by `measure`, which is seconds or full_seconds. The figure that is shown first also sorts them.
  #account(measure) {
    const causes = [...this.causes].sort((a, b) => (b.outcome === "kept") - (a.outcome === "kept") || b[measure] - a[measure]);
    const total = causes.reduce((sum, cause) => sum + cause[measure], 0);
    const lost = (cause) => (cause.outcome === "failed" && !cause.seconds ? ["length unknown", ""]
      : [amount(cause[measure], this.time.seconds), this.#share(cause[measure] / (total || 1))]);
    const people = (cause) => (measure === "seconds" ? eachPerson(cause, this.time.seconds) : "");
    this.total.hidden = !total;
    this.total.replaceChildren(...causes.filter((cause) => cause[measure]).map((cause) => {
      const part = h("span", { class: cause.colour, title: `${cause.name}: ${lost(cause).join(", ")}` }, h("span", {}, cause.label));
      part.style.flexGrow = 1000 * cause[measure] / total;
      return part;
    }));
    const kept = causes.find(({ outcome }) => outcome === "kept"), reasons = causes.filter((cause) => cause !== kept);
    this.counting.replaceChildren(...(measure === "seconds"
      ? ["Sorted by duration. Each ", term("second counts once", "A second is kept if anybody in it is kept. Otherwise it is split equally between the reasons of the people in it.", "span"), "."]
      : [`Sorted by duration. Each person's time counts in full: ${amount(kept?.[measure] ?? 0, this.time.seconds)} of ${amount(total, this.time.seconds)} are kept.`]));
    if (!reasons.length) return this.reasons.replaceChildren(h("p", { class: "empty" }, this.time.sources ? "All footage became samples." : "The footage has no video."));

    const first = reasons.slice(0, REASONS_PICTURED);
    const frames = first.map(({ example }) => example && stretchOf(example.stretch));
    const pictured = frames.some((stretch) => stretch && stretch.picture !== null);
    const entries = reasons.slice(REASONS_PICTURED).map((cause, at) =>
      h("button", { type: "button", hidden: at >= REASONS_LISTED, title: `${cause.because || cause.outcome}, in ${howMany(cause.sources, "video")}`, onclick: () => this.#where(cause) },
        swatch(cause), h("span", { class: "label" }, cause.name), h("span", { class: "number unit" }, [...lost(cause), people(cause), ...this.#tried(cause).map(({ result }) => `try: ${result}`)].filter(Boolean).join(" · "))));
    const note = first.find(({ example }) => example?.note)?.example.note;
    this.reasons.replaceChildren(
      h("ol", { class: "reasons" }, first.map((cause, at) => this.#reason(cause, frames[at], [...lost(cause), people(cause)], pictured))),
      h("div", { class: "costs" }, entries, moreButton(entries)),
      h("p", { class: "note", hidden: pictured || !note }, `No frames: ${note}.`));
  }

  // The card of a cause, with its example `stretch`. It has room for a frame only if some card is `pictured`.
  #reason(cause, stretch, [time, share, people], pictured) {
    const { outcome, because, label, example } = cause;
    const card = outcome === "rejected" && this.rules.cardOf(because);
    const [failure] = outcome === "failed" ? this.contents.failures.find(({ error }) => error === because)?.told ?? [] : [];
    const [source, why] = failure ? [failure.source, failure.message ?? because] : [example?.source, stretch?.why];
    const show = `Show ${howMany(cause.sources, "video")}`;
    const reach = "See the filter";
    const framed = stretch && stretch.picture !== null;
    const picture = framed
      ? h("div", { class: "screen", onclick: () => this.#where(cause) }, frameOf(stretch, this.time.pictures), nameTag(example.source))
      : h("p", { class: "screen" }, `No frame${example?.note ? `: ${example.note}.` : " on this page."}`);
    // A number stays in one line with its unit, and a limit with its word.
    const sentence = why && why !== label ? why.replace(/(?<=\d) (?=%|px|s\b|cm)|(?<=\(m..imum) /g, "\u00a0") : "";
    return h("li", { class: cause.colour }, pictured ? picture : null,
      h("div", { class: "about" },
        h("p", { class: "lost" }, h("strong", {}, time), " ", share),
        people ? h("p", { class: "each unit" }, people) : null,
        h("h3", { title: because }, capital(label)),
        h("p", { class: "why", title: why }, source && !(framed && source === example.source) ? [h("bdi", { title: source }, shortName(source)), sentence && ": "] : null, sentence),
        this.#tried(cause).map(({ result }) => h("p", { class: "try" }, `try: ${result}.`)),
        h("p", { class: "links" },
          link(show, () => this.#where(cause), `${show}: ${label}`),
          card ? link(reach, () => card.reach(), `${reach}: ${label}`) : null)));
  }

  // Unused time has no filter, whose card would have the advice.
  #tried({ outcome, because }) {
    return outcome === "unused" ? this.rules.triedFor(because) : [];
  }

  async #where(cause) {
    await this.timelines.find("", cause);
    goTo(".time");
  }
}
