// Builds elements from data. Text is always inserted as a text node, never as markup.

function h(tag, attributes = {}, ...children) {
  return filled(document.createElement(tag), attributes, children);
}

function svg(tag, attributes = {}, ...children) {
  return filled(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);
}

function filled(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (name.startsWith("on")) element.addEventListener(name.slice(2), value);
    else if (value === true) element.setAttribute(name, "");
    else if (value !== false && value !== null && value !== undefined) element.setAttribute(name, value);
  }
  element.append(...children.flat().filter((child) => child !== null && child !== undefined));
  return element;
}

const whole = new Intl.NumberFormat("en");
const percent = new Intl.NumberFormat("en", { style: "percent", maximumFractionDigits: 1 });

function formatted(value, digits = 4) {
  if (value === null || value === undefined || Number.isNaN(value)) return "–";
  const notation = value !== 0 && Math.abs(value) < 1e-6 ? "scientific" : "standard";
  return new Intl.NumberFormat("en", { maximumSignificantDigits: digits, useGrouping: Math.abs(value) >= 10000, notation }).format(value);
}

// As many digits as it takes to tell two different numbers apart.
function digitsFor(a, b) {
  let digits = 4;
  while (digits < 17 && formatted(a, digits) === formatted(b, digits)) digits++;
  return digits;
}

function noun(number, one) {
  return number === 1 ? one : `${one}s`;
}

// A term with an explanation, which is shown while the term is hovered or focused.
function term(text, explanation, kind = "code") {
  const element = h(kind, { class: "term", tabindex: "0" }, text);
  const show = () => tip.show(element, explanation);
  element.addEventListener("pointerenter", show);
  element.addEventListener("focus", show);
  element.addEventListener("pointerleave", () => tip.hide());
  element.addEventListener("blur", () => tip.hide());
  return element;
}

const tip = {
  box: h("div", { role: "tooltip", id: "tip", hidden: true }),
  of: null,
  show(element, lines) {
    this.hide();
    this.box.replaceChildren(...[lines].flat().map((line) => h("p", {}, line)));
    this.box.hidden = false;
    this.of = element;
    element.setAttribute("aria-describedby", "tip");
    this.place();
  },
  place() {
    const place = this.of.getBoundingClientRect();
    const size = this.box.getBoundingClientRect();
    const left = Math.max(8, Math.min(place.left, document.documentElement.clientWidth - size.width - 8));
    const below = place.bottom + 6 + size.height < window.innerHeight;
    this.box.style.left = `${left}px`;
    this.box.style.top = `${below ? place.bottom + 6 : Math.max(4, place.top - size.height - 6)}px`;
  },
  hide() {
    this.box.hidden = true;
    this.of?.removeAttribute("aria-describedby");
    this.of = null;
  },
};
document.addEventListener("keydown", (event) => { if (event.key === "Escape") tip.hide(); });
// A focused term may just have been scrolled into view, so its explanation stays. A hovered term has moved away from the pointer.
document.addEventListener("scroll", () => {
  if (tip.of && tip.of === document.activeElement) tip.place();
  else tip.hide();
}, { passive: true, capture: true });

function table(headings, rows, options = {}) {
  const head = headings.map((heading) => h("th", { scope: "col", class: heading.number ? "number" : null }, heading.text));
  const body = rows.map((cells) =>
    h("tr", {}, cells.map((cell, i) => h(i ? "td" : "th", { scope: i ? null : "row", class: headings[i].number ? "number" : null }, cell))),
  );
  return h("div", { class: "scroll", tabindex: "0", role: "region", "aria-label": options.label },
    h("table", {}, h("thead", {}, h("tr", {}, head)), h("tbody", {}, body)));
}
