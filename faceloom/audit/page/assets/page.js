async function start() {
  const place = document.getElementById("page");
  const contents = JSON.parse(document.getElementById("contents").textContent);
  document.querySelector(".skip").addEventListener("click", (event) => {
    event.preventDefault();
    document.getElementById("main").focus();
  });
  document.title = `${contents.title}: Faceloom audit`;
  hasNamesakes = contents.has_namesakes;
  const columns = await unpackColumns(contents.packed.columns, contents.packed.statistics.length, contents.packed.rows);
  const decider = new Decider(contents, columns);
  entryNoun = nameEntries(contents.time, decider.countNow(() => true));
  const statistics = new Map(contents.charts.map(({ title, unit, meaning }) => [title, `${title}: ${meaning} (${unit})`]));
  const meanings = (name) => statistics.get(name) ?? name;

  const costs = new Costs(contents, decider);
  const timelines = new Timelines(contents.time, await unpackJson(contents.time.listed), costs.causes, contents.people);
  await timelines.show(0);
  const examples = new Examples(contents, decider, meanings, new Reviews(contents));
  const perDataset = new Datasets(contents, decider);
  const parts = { decider, costs, timelines, examples, perDataset, meanings };
  const { opening, rules, others } = await (contents.by_rule ? makeCharts : makeSliders)(contents, parts);

  place.replaceChildren(
    heading(contents),
    h("main", { id: "main", tabindex: "-1" },
      opening.element,
      peopleSection(contents, timelines),
      timelines.element,
      rules,
      contents.added && await addedSection(contents.added, examples),
      contents.by_rule && !contents.examples.length ? null : examples.element,
      compositionSection(contents.composition),
      perDataset.element,
      licencesSection(contents),
      failuresSection(contents),
      others),
    tip.box);
  document.documentElement.dataset.ready = "true";
}

// A build decides in stretches, which only a new selection can judge again.
function makeCharts(contents, { decider, costs, timelines }) {
  const thresholds = new RuleCards(contents, costs.causes);
  return { opening: new Opening(contents, decider, costs, { timelines, thresholds }), rules: thresholds.element };
}

// Plain `curate` decides in rows, which the page judges again.
async function makeSliders(contents, { decider, costs, timelines, examples, perDataset, meanings }) {
  const state = new State(contents);
  const datasets = h("select", { "aria-label": "Dataset", onchange: () => schedule() },
    h("option", { value: "" }, `all ${contents.datasets.length} datasets`),
    contents.datasets.map((name, i) => h("option", { value: i }, name)));
  if (contents.datasets.length < 2) datasets.hidden = true;
  const chosen = (stratum) => !stratum.further && (datasets.value === "" || stratum.dataset === Number(datasets.value));

  const remaining = new Remaining(contents, decider);
  await remaining.read();
  const verdict = new Verdict(decider, state, datasets, remaining);
  const funnel = new Funnel(contents, decider, meanings, costs);
  const thresholds = new Thresholds(contents, state, costs);
  const opening = new Opening(contents, decider, costs, { timelines, thresholds, remaining });
  const changes = new Changes(contents, decider, state);
  const onCards = new Set(contents.controls.flatMap((control) => control.charts));
  const others = contents.charts.filter((_, i) => !onCards.has(i)).map((data) => new Chart(data));
  others.forEach((chart) => chart.move(state.settings));

  const rows = decider.strata.reduce((sum, { size, now }) => sum + (now === decider.outcomes.FAILED ? 0 : size), 0);
  const packed = decider.firstExample;
  const sampled = packed < rows
    ? `This page estimates changes from a random ${whole.format(packed)} of ${whole.format(rows)} rows. Rows with rare outcomes are drawn more often. “before” and the histograms count all rows. ≈ marks an estimate, and ± its 95 % confidence interval. For exact numbers, use faceloom what-if.`
    : null;

  const rules = h("section", { class: "what-if" },
    h("h2", {}, "Thresholds"),
    h("p", { class: "intro" }, "The thresholds that rejected the most footage come first. Move a slider to apply a new value to the stored statistics. Footage that a looser threshold would add is not counted, because that needs a new run."),
    h("p", { class: "legend" },
      h("span", { class: "kept" }, "kept"), h("span", { class: "others" }, "not kept"), h("span", { class: "limit" }, "threshold"), h("span", { class: "refused" }, "rejected range"),
      "Bar heights show the square root of the count."),
    sampled ? h("p", { class: "note" }, sampled) : null,
    verdict.element,
    h("div", { class: "split" }, h("aside", {}, funnel.element), thresholds.element),
    changes.element);

  let scheduled = false;
  function schedule() {
    if (scheduled) return;
    scheduled = true;
    requestAnimationFrame(() => { scheduled = false; update(); });
  }
  function update() {
    const changed = state.changed().length > 0;
    decider.decide(state.settings, state.base);
    opening.update(changed);
    thresholds.update();
    verdict.update(changed, chosen);
    funnel.update(chosen);
    changes.update(changed, chosen);
    examples.update(contents.rules);
    perDataset.update();
  }
  state.onChange(schedule);
  update();
  return { opening, rules, others: statisticsSection(contents, others) };
}

start().catch((error) => {
  document.getElementById("page").replaceChildren(h("p", { class: "loading" }, `Cannot show this page: ${error.message}`));
  throw error;
});
