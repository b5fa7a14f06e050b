async function start() {
  const place = document.getElementById("page");
  const contents = JSON.parse(document.getElementById("contents").textContent);
  document.querySelector(".skip").addEventListener("click", (event) => {
    event.preventDefault();
    document.getElementById("main").focus();
  });
  document.title = `${contents.title}: Faceloom audit`;
  hasNamesakes = contents.has_namesakes;
  entryNoun = nameEntries(contents.time, countEntries(contents));

  const causes = listCauses(contents);
  const timelines = new Timelines(contents.time, await unpackJson(contents.time.listed), causes, contents.people);
  countEndings(contents, timelines);
  await timelines.show(0);
  const examples = new Examples(contents, new Reviews(contents));
  const rules = new RuleCards(contents, causes);
  const opening = new Opening(contents, causes, timelines, rules);

  place.replaceChildren(
    heading(contents),
    h("main", { id: "main", tabindex: "-1" },
      opening.element,
      peopleSection(contents, timelines),
      timelines.element,
      rules.element,
      contents.added && await addedSection(contents.added, examples),
      contents.examples.length ? examples.element : null,
      compositionSection(contents.composition),
      datasetsSection(contents),
      licencesSection(contents),
      failuresSection(contents)),
    tip.box);
  document.documentElement.dataset.ready = "true";
}

start().catch((error) => {
  document.getElementById("page").replaceChildren(h("p", { class: "loading" }, `Cannot show this page: ${error.message}`));
  throw error;
});
