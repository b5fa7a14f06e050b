// Tables of failures, licences and datasets.

function failuresSection(contents) {
  if (!contents.failures.length) return h("section", { class: "failures" }, h("h2", {}, "Failures"), h("p", { class: "nothing" }, "No video failed."));
  const rows = contents.failures.map(({ stage, error, clips, told }) => [
    h("code", {}, error ?? "–"), stage ?? "–", whole.format(clips),
    h("ul", {}, told.map(({ source, message }) => h("li", {}, h("span", { class: "source" }, source), " ", h("span", { class: "message" }, message ?? "")))),
  ]);
  return h("section", { class: "failures" }, h("h2", {}, "Failures by cause"),
    table([{ text: "error" }, { text: "stage" }, { text: `${entryNoun}s`, number: true }, { text: "examples" }], rows, { label: "Failures by cause" }));
}

function licencesSection(contents) {
  const outcomes = ["kept", "rejected", "failed", "unknown"].filter((outcome) => contents.licences.some((one) => one[outcome]));
  const rows = contents.licences.map((one) => [one.licence, ...outcomes.map((outcome) => whole.format(one[outcome] ?? 0))]);
  const headings = outcomes.map((outcome) => (outcome === "kept" ? "samples" : `${outcome} ${entryNoun}s`));
  return h("section", {}, h("h2", {}, "Licences"),
    table([{ text: "licence" }, ...headings.map((text) => ({ text, number: true }))], rows, { label: "Licences" }));
}

function datasetsSection(contents) {
  const total = contents.time.seconds;
  const rows = contents.by_dataset.map(({ name, others, seconds, lost, clips }) => {
    const all = Object.values(clips).reduce((sum, each) => sum + each, 0);
    return [name ?? howMany(others, "other dataset"), ...[lost, seconds - lost, seconds].map((each) => amount(each, total)), seconds ? percent.format(1 - lost / seconds) : "–",
      ...[all, clips.rejected, clips.failed, clips.kept].map((n) => whole.format(n ?? 0))];
  });
  const headings = ["time not kept", "time kept", "footage", "fraction kept", `${entryNoun}s`, "rejected", "failed", "with samples"];
  return h("section", { class: "datasets" }, h("h2", {}, "Datasets"),
    table([{ text: "dataset" }, ...headings.map((text) => ({ text, number: true }))], rows, { label: "Datasets" }));
}
