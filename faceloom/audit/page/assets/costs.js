// What each cause cost in the ledger.

const RULE_COLOURS = 9;

// The causes with their colours and names. Kept time comes first, and then the costliest.
function listCauses(contents) {
  let rules = 0, unused = 0;
  const colour = ({ outcome }) => outcome === "rejected" ? `rule${Math.min(rules++, RULE_COLOURS)}`
    : outcome === "unused" ? `unused${Math.min(unused++, 1)}` : { kept: "spent", failed: "failed", unknown: "undecided" }[outcome];
  return contents.time.spent.map((cost) =>
    ({ ...cost, colour: colour(cost), name: cost.outcome === "failed" ? `failed: ${cost.because}` : cost.label }));
}

function swatch(cause) {
  return h("span", { class: `swatch ${cause.colour}` });
}

function capital(text) {
  return text.charAt(0).toUpperCase() + text.slice(1);
}

// A button that shows the hidden ones of these buttons for causes, or null if there are none.
function moreButton(entries) {
  const rest = entries.filter(({ hidden }) => hidden);
  const more = h("button", { type: "button", class: "more", onclick: () => { rest.forEach((entry) => { entry.hidden = false; }); rest[0].focus(); more.remove(); } },
    `${rest.length} more ${noun(rest.length, "reason")}`);
  return rest.length ? more : null;
}
