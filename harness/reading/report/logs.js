"use strict";
// Draws the nodes' logs: all on one timeline with the faults, and each on its own. Log text is only set as text.
window.drawLogs = ({logs = [], excerpts, moments}, operations) => {
  const PAGE = 100;  // rows of the timeline that are added at a time
  // The timeline shows a line's time and level itself, so a JSON line can begin with its message.
  const JSON_PREFIX = /^\{"level":"\w+","ts":"[^"]*",(?:"(?:logger|caller)":"[^"]*",)*"msg":(.*)\}$/;
  const LEVELS = all("#level option").slice(1).map((option) => option.value), hasCharts = Boolean($("#operations"));
  all("[data-logs-at]").forEach((button) => button.addEventListener("click", () =>
    view.change({...view.NO_FILTERS, ...view.NO_LOG_FILTERS, from: "", to: "", op: "", at: Number(button.dataset.logsAt)}, {to: "logs"})));
  if (!logs.length) return;
  $("#absent-logs")?.remove();
  $("#present-logs").hidden = false;
  all("[data-excerpt]").forEach((code) => { code.textContent = excerpts[code.dataset.excerpt] || code.textContent; });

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
    const line = make("div", "", {className: row.kind ?? LEVELS[row.level] ?? ""});
    const mark = make(row.at === null || !hasCharts ? "i" : "button");
    if (row.at !== null) {
      mark.textContent = `${row.isUncertain ? "~" : ""}${row.at.toFixed(3)} s`;
      if (hasCharts) {
        Object.assign(mark, {type: "button", title: "Show this moment in the timeline"});
        Object.assign(mark.dataset, {at: row.at, start: row.at - 0.5, end: row.at + 0.5});
      }
    }
    const text = label === undefined ? row.text : row.text.replace(JSON_PREFIX, "$1");
    line.append(mark, ...(label === undefined ? [] : [make("b", label)]), make("span", text));
    return line;
  }

  function buildFilter() {
    const wanted = view.get("text").toLowerCase(), least = LEVELS.indexOf(view.get("level"));
    const isShown = logs.map((log) => view.admits("node", [log.node]));
    return (row) => (isShown[row.source] ?? true) &&
      (row.kind !== undefined || row.level >= least && (!wanted || row.text.toLowerCase().includes(wanted)));
  }

  const selectRange = (rows, {from, to} = view) => rows.filter(({order}) => order === null || order >= from && order <= to);
  const byNode = logs.map(listRows), lines = byNode.flat().filter((row) => row.kind === undefined);
  const merged = [...byNode.flat().filter((row) => row.order !== null), ...moments.map((one) => ({...one, order: one.at}))]
    .sort((one, other) => one.order - other.order);
  const box = $("#merged .rows");

  // Draws the lines of the time range that are nearest to the selection. The buttons also reach those outside it.
  function drawMerged() {
    const rows = merged.filter(buildFilter()), selected = operations?.selected;
    const find = (isLate) => (rows.findIndex((row) => isLate(row.order)) + 1 || rows.length + 1) - 1;
    const focus = operations?.start[selected] ?? view.getNumber("at", moments.find((one) => one.kind === "wrong")?.at ?? 0);
    const after = find((at) => at >= focus), {from, to} = view;
    if (selected !== undefined) {
      const text = `Sent: ${operations.text[selected]} (${operations.describeClient(selected)})`;
      rows.splice(after, 0, {order: focus, at: focus, kind: "sent", text});
    }
    const draw = (from, to) => rows.slice(from, to).map((row) => drawRow(row, logs[row.source]?.node ?? ""));
    const low = find((at) => at >= from), high = find((at) => at > to), middle = after < low || after > high ? low : after;
    let first = Math.max(low, middle - PAGE), last = Math.min(high, middle + PAGE);
    const earlier = make("button", "", {className: "more"}), later = earlier.cloneNode(), drawn = draw(first, last);
    const label = () => {
      Object.assign(earlier, {hidden: !first, textContent: `Earlier lines (${formatCount(first)})`});
      Object.assign(later, {hidden: last === rows.length, textContent: `Later lines (${formatCount(rows.length - last)})`});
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
    box.scrollTop = (drawn[middle - first] ?? later).offsetTop - box.clientHeight * 0.6;
  }

  function drawLog(details) {
    const rows = selectRange(byNode[Number(details.dataset.log)]).filter(buildFilter()), fragment = new DocumentFragment();
    for (const row of rows) fragment.append(drawRow(row));
    details.querySelector(".lines")?.replaceChildren(fragment);
  }

  let drawnFor;
  function drawAll() {
    const wanted = JSON.stringify([logs.map((log) => view.admits("node", [log.node])), ["text", "level", "from", "to", "op", "at"].map(view.get)]);
    if (wanted === drawnFor) return;
    drawnFor = wanted;
    const matches = selectRange(lines).filter(buildFilter()).length;
    const outside = view.get("text") ? lines.filter(buildFilter()).length - matches : 0;
    const elsewhere = outside ? `; ${formatCount(outside)} more outside the time shown` : "";
    $("#matches").textContent = `${formatCount(matches)} of ${pluralize(lines.length, "line")}${elsewhere}`;
    all("details.log").forEach((details, source) => { details.hidden = !view.admits("node", [logs[source].node]); });
    all("details.log[open]").forEach(drawLog);
    drawMerged();
  }

  $("#merged").hidden = !merged.some((row) => row.source !== undefined);
  all("details.log").forEach((details) => details.addEventListener("toggle", () => details.open && drawLog(details)));
  view.onChange(drawAll);
  drawAll();
};
