// The gallery of people. The thresholds do not change it.

const PEOPLE_AT_FIRST = 12;

// A person's picture, or an empty square of its size.
function portrait(picture) {
  return picture ? h("img", { class: "portrait", src: `data:image/jpeg;base64,${picture}`, alt: "" }) : h("span", { class: "portrait", title: "This page has no image of this person." });
}

function peopleSection({ people, time }, timelines) {
  if (!people?.people) return null;
  const someLeftOut = people.shown.some(({ chosen }) => !chosen);
  const where = async (source) => {
    await timelines.find(source);
    goTo(".time");
  };
  const sourceName = (source) => {
    const name = h("bdi", { title: source }, shortName(source));
    return timelines.sources.some(({ key }) => key === source) ? link(name, () => where(source)) : name;
  };
  const cards = people.shown.map(({ person, name, picture, kept_s: kept, seen_s: seen, samples, sources, mostly_in: mostly, chosen }, at) =>
    h("li", { class: samples && chosen ? null : "without", hidden: at >= PEOPLE_AT_FIRST }, portrait(picture),
      h("div", {},
        name === null ? null : h("h3", {}, h("bdi", {}, name)),
        h("p", {}, h("code", {}, person)),
        h("p", { class: "minutes" }, h("strong", {}, amount(kept, seen)), ` kept of ${amount(seen)} seen`),
        h("p", { class: "unit" }, howMany(samples, "sample"), someLeftOut ? (chosen ? ", selected" : ", not selected") : null),
        h("p", { class: "unit where" }, "in ", mostly.flatMap((source, i) => [i ? ", " : null, sourceName(source)]),
          sources > mostly.length ? ` and ${whole.format(sources - mostly.length)} more` : null))));
  const rest = cards.slice(PEOPLE_AT_FIRST);
  const more = h("button", { type: "button", onclick: () => { rest.forEach((card) => { card.hidden = false; }); more.remove(); } }, `Show ${whole.format(rest.length)} more`);
  const found = `${whole.format(people.people)} ${people.people === 1 ? "person" : "people"}`;
  return h("section", { class: "people" }, h("h2", {}, "People"),
    h("p", { class: "intro" }, `${found}, grouped by face recognition; ${whole.format(people.with_samples)} with samples. The same person may be listed twice. To use only one person, pass their id to `,
      h("code", {}, "faceloom build --person"), "."),
    h("ul", {}, cards), rest.length ? h("p", {}, more) : null,
    cards.length < people.people
      ? h("p", { class: "note" }, `This page shows the ${whole.format(cards.length)} people with the most footage. To list all, run: `,
        h("code", {}, `faceloom audit sql ${time.dataset} "SELECT person, sum(t1_s - t0_s) AS seen_s FROM people GROUP BY 1"`))
      : null);
}
