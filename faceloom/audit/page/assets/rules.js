// The rules: a card for each that cost footage, and one table of the others.

function withUnit(value, unit, digits = 3) {
  return `${formatted(unit === "%" ? 100 * value : value, digits)}${!unit || /^[°×]/.test(unit) ? "" : "\u00a0"}${unit}`;
}

function limitText({ limit, unit, at_most: atMost }) {
  return `${atMost ? "maximum" : "minimum"} ${withUnit(limit, unit)}`;
}

// The word for each side of a chart.
const SIDE_NAMES = { kept: "kept", lost: "rejected" };

// Seconds over a rule's value: kept ones above the axis, lost ones below it.
// Each side has them by bin, counted once and for each person. The last bin has those without a value.
function secondsChart(chart, total) {
  const { low, step, unit, limit, at_most: atMost } = chart, bins = chart.kept[0].length - 1;
  const [up, down] = [chart.kept, chart.lost].map((sums) => Math.max(...sums.flatMap((each) => each.slice(0, -1))));
  // On one scale, a tall bar of one side would flatten the other.
  const above = up && down ? Math.max(30, Math.min(62, 92 * up / (up + down))) : up && 92;
  const scales = { kept: above / up, lost: (92 - above) / down };
  const axis = 4 + above, x = (value) => 100 * (value - low) / (step * bins);
  const bars = (side) => chart[side][0].slice(0, -1).flatMap((seconds, i) => {
    const each = chart[side][1][i], [from, to] = [i, i + 1].map((edge) => withUnit(low + edge * step, unit, 6));
    const span = chart.above && i === bins - 1 ? `${from} or more` : (chart.below || low + step === limit) && !i ? `up to ${to}` : `${from} to ${to}`;
    const title = [`${span}: ${amount(seconds, total)} ${SIDE_NAMES[side]}`, eachPerson({ seconds, full_seconds: each }, total)].filter(Boolean).join(", ");
    return [[each, "each"], [seconds, "once"]].filter(([time]) => time).map(([time, kind]) => {
      const height = Math.max(1.2, time * scales[side]);
      return svg("rect", { class: `${side} ${kind}`, "data-seconds": time, x: 100 * (i + 0.06) / bins, width: 88 / bins, y: side === "kept" ? axis - height : axis, height }, svg("title", {}, title));
    });
  });
  const placed = (text, side, at) => {
    const label = h("span", {}, text);
    label.style[side] = `${at}%`;
    return label;
  };
  const every = bins > 25 ? 10 : 5;
  const ticks = Array.from({ length: bins }, (_, i) => Math.round(low / step) + i).filter((n) => n % every === 0).map((n) => n * step);
  const name = `${capital(chart.axis)}${unit ? ` (${unit})` : ""}`;
  const notes = ["kept", "lost"].filter((side) => chart[side][0][bins] >= 0.05).map((side) => ` No value for ${amount(chart[side][0][bins], total)} ${SIDE_NAMES[side]}.`);
  return h("figure", { class: "chart seconds" },
    h("p", { class: "marks bound" }, placed(limitText(chart), "left", Math.max(8, Math.min(82, x(limit))))),
    h("div", { class: "plot" },
      up ? placed(amount(up, total), "top", 0) : null, down ? placed(amount(down, total), "bottom", 0) : null,
      svg("svg", { viewBox: "0 0 100 100", preserveAspectRatio: "none", role: "img", "aria-label": `Seconds kept and rejected. ${name}, ${limitText(chart)}` },
        svg("rect", { class: "refused", x: atMost ? x(limit) : 0, width: Math.max(0, atMost ? 100 - x(limit) : x(limit)), height: 100 }),
        bars("kept"), bars("lost"),
        svg("line", { class: "axis", x1: 0, x2: 100, y1: axis, y2: axis }),
        svg("line", { class: "limit", x1: x(limit), x2: x(limit), y1: 0, y2: 100 }))),
    h("p", { class: "marks" }, ticks.map((value) => placed(formatted(unit === "%" ? 100 * value : value, 6), "left", x(value)))),
    h("figcaption", {}, h("b", {}, name), chart.above ? "The last bar includes all higher values." : "", notes));
}

// A stretch near a limit. Its value is the picture's label only if the picture shows it.
function nearFigure({ source_key: source, value, own, shows, pictures, at, t0_s: start, t1_s: end }, kind, chart) {
  const digits = chart && value !== chart.limit && formatted(value, 3) === formatted(chart.limit, 3) ? digitsFor(value, chart.limit) : 3;
  const told = chart && value !== null ? withUnit(value, chart.unit, digits) : "", span = `${clock(start)} to ${clock(end)}`;
  const differs = told && own !== null && Math.abs(own - value) > 0.05 * Math.abs(value);
  const remark = {
    value: differs ? `this frame: ${withUnit(own, chart.unit)}` : "",
    change: `${differs ? `${withUnit(own, chart.unit)} ` : ""}from the first frame to the second`,
    range: "the frames that differ most",
    cut: `cut at ${clock(own ?? 0)}`,
    edge: "the face is lost in one of them",
    any: span,
    unknown: told ? `${told} in ${span}; this frame may not show it` : span,
  }[shows];
  const times = shows === "cut" ? ["before", "after"] : at.map((time) => clock(time));
  return h("figure", { title: `${source}, ${span}`, "data-shows": shows },
    pictures.map((picture, n) => h("div", { class: "view" },
      h("img", { src: `data:image/jpeg;base64,${picture}`, alt: `The frame at ${clock(at[n])}` }), h("span", {}, times[n]))),
    h("figcaption", {}, h("b", {}, told && shows !== "unknown" ? `${told}: ` : "", SIDE_NAMES[kind]), h("bdi", {}, shortName(source)), remark));
}

class RuleCards {
  constructor({ by_rule: rules, tried, time }, causes) {
    Object.assign(this, { rules, tried: tried.changes, total: time.seconds });
    this.cards = new Map(rules.cards.map((card) =>
      [card.name, this.#card(card, causes.find(({ outcome, because }) => outcome === "rejected" && because === card.name))]));
    this.element = h("section", { class: "what-if by-rule" },
      h("h2", {}, "Filters"),
      h("p", { class: "intro" }, "The filters that rejected the most footage come first. A rejected time span counts for the first filter that it fails, with the value of one candidate window in it. ",
        h("strong", {}, "Rejected footage may also fail another filter"), ", so a looser threshold may recover less than the chart suggests. To find out, run the command under the chart; it does not change this dataset."),
      h("p", { class: "legend" }, h("span", { class: "kept" }, "seconds kept"), h("span", { class: "others" }, "seconds rejected by this filter"),
        causes.some((cause) => eachPerson(cause)) ? h("span", { class: "each" }, "pale: counting each person") : null, h("span", { class: "limit" }, "threshold"), "Each side of the axis has its own scale."),
      h("div", { class: "cards" }, [...this.cards.values()]),
      this.#others());
  }

  // An object whose `reach` goes to the card of the rule with this name, or undefined if it has none.
  cardOf(name) {
    const card = this.cards.get(name);
    return card && { reach() { card.scrollIntoView({ block: "center" }); card.focus({ preventScroll: true }); } };
  }

  // The changes that the build has tried, each with what it would add of the footage that was lost for this reason.
  triedFor(name) {
    return this.tried.filter(({ reason }) => reason === name);
  }

  #card(card, cause) {
    const { name, label, chart, part, lost: [seconds, each] } = card, { total } = this;
    return h("article", { class: "card", "data-rule": name, tabindex: "-1" },
      h("header", {},
        h("h3", {}, cause ? swatch(cause) : null, capital(label), " ", h("code", {}, name)),
        h("p", { class: "number" }, cause ? [h("strong", {}, amount(seconds, total)), " rejected"] : "nothing rejected",
          h("small", {}, eachPerson({ seconds, full_seconds: each }, total)))),
      chart ? secondsChart(chart, total) : cause ? null : h("p", { class: "nothing" }, "No footage has this value."),
      this.#pictures(card),
      part ? h("div", { class: "part" }, secondsChart(part, total), h("p", { class: "advice" }, "If the lips move less than this minimum, a sample passes only if there is enough other motion.")) : null,
      this.#watching(card),
      this.#advice(card, cause));
  }

  // They lie as in the chart, so the nearest two meet at the limit.
  #pictures({ chart, nearest: [kept, lost] }) {
    const side = (kind, stretches) => {
      const shown = stretches.filter(({ pictures }) => pictures), note = stretches.find((each) => each.note)?.note;
      return h("div", { class: `side ${kind}` }, shown.map((stretch) => nearFigure(stretch, kind, chart)),
        stretches.length && !shown.length ? h("p", { class: "nothing" }, `No image${note ? `: ${note}` : " on this page"}.`) : null);
    };
    if (!chart) return side("lost", lost);
    const sides = [side("kept", kept), side("lost", lost)];
    return h("div", { class: "sides" }, chart.at_most ? sides : sides.reverse());
  }

  #watching({ name, chart, played, nearest: [kept] }) {
    const ends = [["kept", chart && kept.length, `#sort=near:${name}`], ["lost", played, `#view=rejected&rule=${name}`]].filter(([, has]) => has);
    return ends.length ? h("p", { class: "watch" }, "To play these, run ", h("code", {}, this.rules.review), " and append to its URL ",
      ends.flatMap(([kind, , end], at) => [at ? " or " : "", h("code", { class: kind }, end), ` (${SIDE_NAMES[kind]})`]), ".") : null;
  }

  // Where the analysis is missing, only a build can tell.
  #advice({ name, settings, length, analysed, build, chart }, cause) {
    const command = (text, options, isKnown) => h("p", { class: "advice" }, text, isKnown || !build ? "" : " The analysis skipped these frames, so rebuild to find out.",
      h("code", {}, `${isKnown || !build ? this.rules.command : build} ${options}`));
    const tried = cause ? this.triedFor(name) : [];
    if (tried.length) return tried.map(({ result, options, is_sure: isSure }) => command([h("strong", {}, `try: ${result}`), "."], options, analysed || isSure));
    if (settings.length) return command(`Try a ${cause ? "looser" : "stricter"} threshold.`, settings.map((each) => `--set ${each}`).join(" "), analysed);
    if (length) return h("p", { class: "advice" }, "The threshold is the length of the exported clips. To try shorter ones, pass a smaller --frames to faceloom what-if.");
    return chart && !cause ? h("p", { class: "advice" }, "No sample is near this threshold.") : null;
  }

  #others() {
    const rows = [...this.rules.others].sort((a, b) => a.off - b.off || !a.range - !b.range).map((rule) => [
      [capital(rule.label), " ", h("code", { class: "unit" }, rule.name)],
      rule.off ? "off" : rule.limit === null ? "–" : limitText(rule),
      rule.range ? [...new Set(rule.range.map((value) => withUnit(value, rule.unit)))].join(" to ") : "–",
      h("code", {}, rule.settings.join(", "))]);
    return h("details", { class: "folded" }, h("summary", {}, `${howMany(rows.length, "other filter")} rejected no footage`),
      table(["filter", "threshold", "range in kept footage", "setting"].map((text) => ({ text })), rows, { label: "Other filters" }));
  }
}
