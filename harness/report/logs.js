"use strict";
// Draws the nodes' logs: all on one timeline with the faults, and each on its own. Log text is only set as text.
window.drawLogs = ({logs = [], excerpts, moments}, hasCharts) => {
  const PAGE = 150;  // rows of the timeline that are added at a time
  // The timeline shows a line's time and level itself, so a JSON line can begin with its message.
  const JSON_PREFIX = /^\{"level":"\w+","ts":"[^"]*",(?:"(?:logger|caller)":"[^"]*",)*"msg":(.*)\}$/;
  const $ = (selector) => document.querySelector(selector);
  const all = (selector) => [...document.querySelectorAll(selector)];
  const LEVELS = all("#level option").slice(1).map((option) => option.textContent.split(" ")[0]);
  if (!logs.length) {
    all("[data-logs-at]").forEach((button) => button.addEventListener("click", () => $("#logs").scrollIntoView()));
    return;
  }
  $("#absent-logs")?.remove();
  $("#present-logs").hidden = false;
  all("[data-excerpt]").forEach((code) => { code.textContent = excerpts[code.dataset.excerpt] || code.textContent; });

  function make(tag, text, className = "") {
    return Object.assign(document.createElement(tag), {textContent: text, className});
  }

  // Returns a log's lines and gaps. `at` is a line's own time; `order` is inherited by lines without one.
  function listRows(log, source) {
    const uncertain = new Set(log.uncertain);
    let order = log.times.find((at) => at !== null) ?? null;
    return log.lines.flatMap((text, i) => {
      const gap = {source, order, at: null, kind: "cut", text: `${log.gaps[i]} are left out here; the whole log is in ${log.path}`};
      order = log.times[i] ?? order;
      const line = {source, order, text, at: log.times[i], level: log.levels[i], isUncertain: uncertain.has(i)};
      return i in log.gaps ? [gap, line] : [line];
    });
  }

  function drawRow(row, label) {
    const line = make("div", "", row.kind ?? LEVELS[row.level] ?? "");
    const mark = make(row.at === null || !hasCharts ? "i" : "button", "");
    if (row.at !== null) {
      mark.textContent = `${row.isUncertain ? "~" : ""}${row.at.toFixed(3)} s`;
      if (hasCharts) {
        Object.assign(mark, {type: "button", title: "Show this moment in the timeline"});
        mark.dataset.at = row.at;
      }
    }
    const text = label === undefined ? row.text : row.text.replace(JSON_PREFIX, "$1");
    line.append(mark, ...(label === undefined ? [] : [make("b", label)]), make("span", text));
    return line;
  }

  function buildFilter() {
    const wanted = $("#text").value.toLowerCase(), least = Number($("#level").value);
    return (row) => row.kind !== undefined || row.level >= least && row.text.toLowerCase().includes(wanted);
  }

  const byNode = logs.map(listRows);
  const merged = [...byNode.flat().filter((row) => row.order !== null), ...moments.map((one) => ({...one, order: one.at}))]
    .sort((one, other) => one.order - other.order);
  const box = $("#merged .rows");
  let focus = moments.find((one) => one.kind === "wrong")?.at ?? 0;

  function drawMerged() {
    const passes = buildFilter(), hidden = all("#merged input").map((input) => !input.checked);
    const rows = merged.filter((row) => !hidden[row.source] && passes(row));
    const draw = (from, to) => rows.slice(from, to).map((row) => drawRow(row, logs[row.source]?.node ?? ""));
    const after = rows.findIndex((row) => row.order >= focus), middle = after < 0 ? rows.length - 1 : after;
    let first = Math.max(0, middle - PAGE), last = Math.min(rows.length, middle + PAGE);
    const earlier = make("button", "", "more"), later = make("button", "", "more"), drawn = draw(first, last);
    const label = () => {
      Object.assign(earlier, {hidden: !first, textContent: `Earlier lines (${first.toLocaleString("en")})`});
      Object.assign(later, {hidden: last === rows.length, textContent: `Later lines (${(rows.length - last).toLocaleString("en")})`});
    };
    earlier.addEventListener("click", () => {
      const top = earlier.nextSibling, distance = top.offsetTop - box.scrollTop, end = first;
      first = Math.max(0, first - 4 * PAGE);
      earlier.after(...draw(first, end));
      label();
      box.scrollTop = top.offsetTop - distance;
    });
    later.addEventListener("click", () => {
      const start = last;
      last = Math.min(rows.length, last + 4 * PAGE);
      later.before(...draw(start, last));
      label();
    });
    label();
    box.replaceChildren(earlier, ...drawn, later);
    box.scrollTop = (drawn[middle - first]?.offsetTop ?? 0) - box.clientHeight * 0.6;
  }

  function drawLog(details) {
    const fragment = document.createDocumentFragment();
    for (const row of byNode[Number(details.dataset.log)].filter(buildFilter())) fragment.append(drawRow(row));
    details.querySelector(".lines")?.replaceChildren(fragment);
  }

  function drawAll() {
    const isFiltered = $("#text").value !== "" || $("#level").value !== "-1", passes = buildFilter();
    const matches = byNode.flat().filter((row) => row.kind === undefined && passes(row)).length;
    $("#matches").textContent = isFiltered ? `${matches.toLocaleString("en")} lines match` : "";
    all("details.log[open]").forEach(drawLog);
    drawMerged();
  }

  $("#merged").hidden = !merged.some((row) => row.source !== undefined);
  all("details.log").forEach((details) => details.addEventListener("toggle", () => details.open && drawLog(details)));
  all("[data-logs-at]").forEach((button) => button.addEventListener("click", () => {
    focus = Number(button.dataset.logsAt);
    drawMerged();
    $("#logs").scrollIntoView();
  }));
  $("#filter").addEventListener("input", drawAll);
  $("#filter").addEventListener("submit", (event) => event.preventDefault());
  $("#merged fieldset").addEventListener("change", drawMerged);
  drawAll();
};
