"use strict";
// A run's operations: which of them the view shows, their list and their totals. The charts draw the same selection.
// Text from the run is only ever set as text.

function decodeBase64(base64) {
  if (Uint8Array.fromBase64) return Uint8Array.fromBase64(base64);
  const text = atob(base64), found = new Uint8Array(text.length);
  for (let i = 0; i < text.length; i++) found[i] = text.charCodeAt(i);
  return found;
}

function formatDuration(seconds) {
  const [scale, unit] = seconds >= 0.9995 ? [1, "s"] : seconds >= 0.0009995 ? [1e3, "ms"] : [1e6, "µs"];
  return `${seconds >= 999.5 ? Math.round(seconds) : (seconds * scale).toPrecision(3)}\u00a0${unit}`;
}

// Returns p50, p95, p99 and the maximum. It rounds up, as the checkers do, so that the totals agree with their verdicts.
function computeQuantiles(values) {
  const sorted = new Float64Array(values).sort();
  return [0.5, 0.95, 0.99, 1].map((share) => sorted[Math.ceil(share * (sorted.length - 1))] ?? NaN);
}

function loadOperations(raw) {
  const PAGE = 100;
  const ARRAYS = {uint8: Uint8Array, uint16: Uint16Array, uint32: Uint32Array, float64: Float64Array};
  const column = ({type, base64}) => new ARRAYS[type](decodeBase64(base64).buffer);
  const {text, details, facets, outcomes: OUTCOMES} = raw, offending = new Set(raw.offending), glosses = new Map(raw.glosses);
  for (const facet of Object.values(facets)) facet.codes = column(facet.codes);
  const getName = (facet, i) => facets[facet].names[facets[facet].codes[i]][0] ?? "";
  const listNames = (facet) => [...new Set(facets[facet].names.flat())].sort(new Intl.Collator("en", {numeric: true}).compare);

  const since = column(raw.since), took = column(raw.took);  // microseconds
  const start = new Float64Array(text.length), end = new Float64Array(text.length);
  for (let i = 0, at = 0; i < text.length; i++) {
    at += since[i];
    start[i] = at / 1e6;
    end[i] = (at + took[i]) / 1e6;
  }
  const operations = {
    ...raw, start, end, offending, getName, listNames, row: column(raw.row), open: column(raw.open),
    shown: [],  // the places of those that pass the filters and overlap the time range
    get selected() { return view.getNumber("op") in text ? view.getNumber("op") : undefined; },
    describeOutcome: (i) => [OUTCOMES[getName("outcome", i)], details[i]].filter(Boolean).join(": "),
    describeClient: (i) => [getName("node", i), `process ${getName("process", i)}`].filter(Boolean).join(", "),
  };

  function select() {
    const {from, to} = view;
    let places = [];
    for (let i = 0; i < start.length; i++) if (end[i] >= from && start[i] <= to) places.push(i);
    for (const [filter, {codes, names}] of Object.entries(facets)) {
      if (!view.get(filter)) continue;
      const passes = names.map((some) => view.admits(filter, some));
      places = places.filter((i) => passes[codes[i]]);
    }
    return view.get("offending") ? places.filter((i) => offending.has(i)) : places;
  }

  function drawRow(i) {
    const outcome = getName("outcome", i), isOutside = start[i] < view.from || end[i] > view.to;
    const row = make("tr", [
      make("td", make("button", `${start[i].toFixed(6)} s`, {type: "button", className: "link"})),
      make("td", operations.open[i] ? "" : formatDuration(took[i] / 1e6)),
      make("td", getName("node", i)),
      make("td", getName("process", i)),
      make("td", [text[i], offending.has(i) ? make("mark", "offending") : ""], {className: "words"}),
      make("td", [make("i"), operations.describeOutcome(i)], {className: `words ${outcome}`}),
    ], {className: i === operations.selected ? "selected" : isOutside ? "outside" : ""});
    row.dataset.op = i;
    return row;
  }

  function drawList() {
    const {shown, selected} = operations, box = $("#list"), last = Math.max(Math.ceil(shown.length / PAGE) - 1, 0);
    const wanted = Math.floor(view.getNumber("page", shown.indexOf(selected) / PAGE));
    const page = Math.min(Math.max(wanted, 0), last), places = shown.slice(page * PAGE, (page + 1) * PAGE);
    const {from} = view, earlier = shown.filter((i) => start[i] < from).length;  // the totals leave these out
    const apart = earlier ? ` (${formatCount(shown.length - earlier)} began in the time shown, ${formatCount(earlier)} earlier)` : "";
    const count = `${formatCount(shown.length)} of ${pluralize(text.length, "operation")}${apart}`;
    $("#listed").textContent = last ? `${count}; rows ${formatCount(page * PAGE + 1)} to ${formatCount(page * PAGE + places.length)}` : count;
    all("[data-turn]").forEach((button) => {
      const next = page + Number(button.dataset.turn);
      Object.assign(button, {hidden: !last, disabled: next < 0 || next > last, onclick: () => view.change({page: next})});
    });
    const hadFocus = document.activeElement.closest("#list tr")?.dataset.op;
    box.querySelector("tbody").replaceChildren(...places.map(drawRow));
    box.querySelector(`[data-op="${hadFocus}"] button`)?.focus({preventScroll: true});
    if (!hadFocus) box.scrollTop = (box.querySelector(".selected")?.offsetTop ?? 0) - 100;
    box.onclick = (event) => {
      event.stopPropagation();  // the row is about to be replaced, and would no longer be known as the list's
      const place = event.target.closest("[data-op]")?.dataset.op;
      if (!place || !getSelection().isCollapsed) return;
      box.querySelector(`[data-op="${place}"] button`).focus({preventScroll: true});
      view.change(place === view.get("op") ? {op: "", page} : {op: place});
    };
  }

  // Counts as the table of faults does: what began in the time range, and how it ended within that range.
  function drawTotals() {
    const {from, to} = view, {codes, names} = facets.f;
    const groups = [...names, ["all"]].map(([f]) => ({f, begun: 0, ok: 0, fail: 0, info: 0, later: 0, latencies: []}));
    for (const i of operations.shown) {
      if (start[i] < from || start[i] >= to) continue;
      const outcome = end[i] > to ? "later" : getName("outcome", i);
      for (const group of [groups[codes[i]], groups.at(-1)]) {
        group.begun++;
        group[outcome]++;
        if (outcome === "ok") group.latencies.push(took[i] / 1e6);
      }
    }
    const used = groups.filter((group) => group.begun);
    $("#totals tbody").replaceChildren(...(used.length === 2 ? used.slice(0, 1) : used).map((group) => make("tr", [
      make("th", glosses.get(group.f) ?? group.f, {scope: "row"}),
      ...["begun", "ok", "fail", "info", "later"].map((name) => make("td", formatCount(group[name]))),
      ...computeQuantiles(group.latencies).map((value) => make("td", group.ok ? formatDuration(value) : "")),
    ])));
  }

  function drawNotices() {
    const {shown, selected} = operations, hidden = offending.size - shown.filter((i) => offending.has(i)).length;
    $("#hidden-proof").hidden = !hidden;
    $("#hidden-proof span").textContent = `This view hides ${formatCount(hidden)} of ${pluralize(offending.size, "offending operation")}.`;
    $("#selection").hidden = selected === undefined;
    if (selected === undefined) return;
    const where = `${operations.describeClient(selected)}${shown.includes(selected) ? "" : "; not in this view"}`;
    $("#selection span").textContent = `Selected: ${text[selected]} (${where})`;
  }

  // Clears the filters, and zooms to these operations.
  function reveal(places, changes) {
    const times = places.flatMap((i) => operations.open[i] ? [start[i]] : [start[i], end[i]]).sort((one, other) => one - other);
    const from = times[0], to = times.at(-1), room = Math.max((to - from) * 0.15, 0.01);
    view.change({...view.NO_FILTERS, from: from - room, to: to + room, at: "", ...changes}, {to: "operations"});
  }

  // Selects a step of a proof, and shows the time of the whole proof.
  function followProofStep(event) {
    const step = event.target.closest("[data-op]:not(#list *)");
    if (!step || !(event.type === "click" ? getSelection().isCollapsed : event.key === "Enter")) return;
    reveal([...step.parentElement.children].flatMap((one) => one.dataset.op ?? []).map(Number), {op: step.dataset.op});
  }

  view.offer("f", new Map(facets.f.names.map(([f]) => [f, glosses.get(f)])));
  view.offer("outcome", new Map(Object.entries(OUTCOMES)));
  for (const facet of ["process", "key"]) {
    $(`#${facet}-names`).append(...listNames(facet).slice(0, 200).map((value) => make("option", "", {value})));
  }
  for (const type of ["click", "keydown"]) document.addEventListener(type, followProofStep);
  $("#hidden-proof button").addEventListener("click", () => reveal([...offending], {offending: "yes"}));
  $("#selection button").addEventListener("click", () => view.change({op: ""}));
  view.onChange(() => {
    operations.shown = select();
    drawNotices();
    drawList();
    drawTotals();
  });
  return operations;
}
