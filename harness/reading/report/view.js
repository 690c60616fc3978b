"use strict";
// The view: the filters, time range and selection that all parts of a report share, and the toolbar that shows them.
//
// The address is the only copy of it, as in "#operations?node=n2&from=1.5&to=3&op=17". Each change adds an entry to
// the browser's history, so Back restores the view, and the browser restores the scroll position.
const $ = (selector) => document.querySelector(selector);
const all = (selector) => [...document.querySelectorAll(selector)];
const formatCount = new Intl.NumberFormat("en").format;
const pluralize = (number, noun) => `${formatCount(number)} ${noun}${number === 1 ? "" : "s"}`;

function make(tag, content = "", properties = {}) {
  const element = Object.assign(document.createElement(tag), properties);
  element.append(...[content].flat());
  return element;
}

const view = (() => {
  const FILTERS = ["node", "process", "key", "f", "outcome", "offending"];
  const NO_FILTERS = Object.fromEntries(FILTERS.map((name) => [name, ""]));
  const NO_LOG_FILTERS = {text: "", level: ""};
  const listeners = [], round = (number) => Number(Number(number).toFixed(6));
  let section, parameters, pendingEntry;

  function readAddress() {
    pendingEntry = clearTimeout(pendingEntry);
    const [name, ...query] = location.hash.slice(1).split("?");
    section = name;
    parameters = new URLSearchParams(query.join("?"));
  }

  const formatAddress = () => `#${section}${String(parameters) && "?"}${parameters}`;

  function addEntry() {
    pendingEntry = clearTimeout(pendingEntry);
    if (formatAddress() !== location.hash) history.pushState("seen", "", formatAddress());
  }

  function getNumber(name, fallback) {
    const value = Number.parseFloat(parameters.get(name));
    return Number.isFinite(value) ? value : fallback;
  }

  function draw() {
    for (const input of all("#explorer [name]:is(input, select)")) {
      const values = parameters.getAll(input.name);
      if (input.type === "checkbox") input.checked = values.includes(input.value);
      else if (input.value !== (values[0] ?? "")) input.value = values[0] ?? "";
    }
    for (const choice of all(".choice")) {
      const labels = [...choice.querySelectorAll(":checked")].map((input) => input.dataset.label);
      choice.querySelector("b").textContent = labels.length > 2 ? `${labels.length} chosen` : labels.join(", ");
    }
    $("#clear").hidden = ![...FILTERS, ...Object.keys(NO_LOG_FILTERS)].some((name) => parameters.has(name));
    const isRange = ({start, end}) => round(start) === view.from && round(end) === view.to;
    for (const one of all("[data-start]")) one.classList.toggle("selected", isRange(one.dataset));
    for (const one of all("[data-op]")) one.classList.toggle("selected", one.dataset.op === parameters.get("op"));
    listeners.forEach((listener) => listener());
  }

  function revealSection() {
    const target = document.getElementById(section);
    if (!target) return;
    if (target.matches(".fold")) target.open = true;
    document.documentElement.style.scrollPaddingTop = `${$("#toolbar").offsetHeight + 8}px`;
    if (!target.hasAttribute("tabindex")) target.tabIndex = -1;
    target.focus({preventScroll: true});  // first, because there is no padding while the toolbar has the focus
    target.scrollIntoView();
  }

  // Sets parameters; "" removes one. `to` names a section to scroll to. Gradual changes, such as typing, share an entry.
  function change(changes, {to, isGradual} = {}) {
    if (pendingEntry && !isGradual) addEntry();
    for (const [name, values] of Object.entries({page: "", ...changes})) {
      parameters.delete(name);
      for (const value of [values].flat()) {
        if (value !== "") parameters.append(name, typeof value === "number" ? round(value) : value);
      }
    }
    const sections = all("#explorer > section[id]");
    section = to ?? (sections.findLast((one) => one.getBoundingClientRect().top < innerHeight / 2) ?? sections[0]).id;
    clearTimeout(pendingEntry);
    if (isGradual) pendingEntry = setTimeout(addEntry, 400); else addEntry();
    draw();
    if (to) revealSection();
  }

  // Fills a filter's menu. `labels` maps each value to its text.
  function offer(name, labels) {
    const choice = $(`.choice[data-name=${name}]`);
    choice.hidden = !labels.size;
    choice.querySelector("fieldset").append(...[...labels].map(([value, label]) => {
      const input = make("input", "", {type: "checkbox", name, value});
      input.dataset.label = label;
      return make("label", [input, label]);
    }));
  }

  addEventListener("popstate", (event) => {
    readAddress();
    draw();
    if (!event.state) revealSection();  // the address was typed
  });
  document.addEventListener("click", (event) => {
    for (const menu of all(".choice[open]")) menu.open = menu.contains(event.target);
    const link = event.target.closest("a[href^='#']"), period = event.target.closest("[data-start]")?.dataset;
    if (link && !(event.ctrlKey || event.metaKey || event.shiftKey)) {
      event.preventDefault();
      change({page: parameters.get("page") ?? ""}, {to: link.hash.slice(1)});
    } else if (period && $("#operations") && getSelection().isCollapsed) {
      change({from: Number(period.start), to: Number(period.end), op: "", at: period.at ?? ""}, {to: "operations"});
    }
  });
  $("#toolbar").addEventListener("keydown", (event) => {
    if (event.key === "Escape") event.target.closest(".choice[open]")?.querySelector("summary").click();
  });
  $("#explorer").addEventListener("input", ({target: {name, type, value}}) => {
    const ticked = all(`#explorer [name=${name}]:checked`).map((input) => input.value);
    change({[name]: type === "checkbox" ? ticked : value}, {isGradual: type === "search"});
  });
  $("#clear").addEventListener("click", () => change({...NO_FILTERS, ...NO_LOG_FILTERS}));
  readAddress();

  return {
    NO_FILTERS, NO_LOG_FILTERS, change, draw, offer, getNumber, revealSection,
    get: (name) => parameters.get(name) ?? "",
    // Returns whether a filter lets something with one of these names pass.
    admits(filter, names) {
      const wanted = parameters.getAll(filter).flatMap((value) => [value, value.trim()]);
      return !wanted.length || names.some((name) => wanted.includes(name));
    },
    onChange: (listener) => listeners.push(listener),
    get from() { return getNumber("from", -Infinity); },
    get to() { return getNumber("to", Infinity); },
  };
})();
