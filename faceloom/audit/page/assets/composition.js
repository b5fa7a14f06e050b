// What the dataset is made of: the shares of its kept time. The thresholds above do not change them.

function compositionSection(made) {
  if (!made?.samples) return null;
  const time = (s) => (s < 60 ? `${formatted(s, 3)} s` : s < 3600 ? `${formatted(s / 60, 3)} min` : `${formatted(s / 3600, 3)} h`);
  const row = (name, { share, seconds }) => h("tr", {},
    h("th", { scope: "row" }, name),
    h("td", {}, svg("svg", { viewBox: "0 0 1 1", preserveAspectRatio: "none", "aria-hidden": "true" }, svg("rect", { width: share, height: 1 }))),
    h("td", { class: "number" }, percent.format(share)), h("td", { class: "number" }, time(seconds)));
  const label = ({ name, seconds, named_seconds: named }) =>
    (named === undefined || named === seconds || name.startsWith("unnamed, ") ? name : `${name} (${percent.format(1 - named / seconds)} uncertain)`);
  const cards = Object.entries(made.categories).map(([category, { values, others }]) =>
    h("article", { class: "card", id: `made-of-${category}` }, h("h3", {}, category),
      h("table", { "aria-label": `Kept time by ${category}` }, h("tbody", {},
        values.map((value) => row(label(value), value)),
        others.distinct ? row(`${whole.format(others.distinct)} ${noun(others.distinct, "other")}`, others) : null))));
  const named = made.known.find(({ name }) => name === "named")?.share ?? 0;
  const recognised = made.known.find(({ name }) => name === "recognised");
  const byFace = recognised ? `, and identified only by face recognition for ${percent.format(recognised.share)}` : "";
  return h("section", { class: "composition" }, h("h2", {}, "Composition of the dataset"),
    h("p", { class: "intro" }, `Breakdown of the ${time(made.seconds)} in ${whole.format(made.samples)} kept ${noun(made.samples, "sample")}. The person is named for ${percent.format(named)} of that time${byFace}.`),
    made.notes.map((note) => h("p", { class: "note" }, note[0].toUpperCase() + note.slice(1))),
    h("div", { class: "cards" }, cards));
}
