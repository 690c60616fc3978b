"use strict";
// Draws the charts of a report. Everything it shows was put into the page, or into its private logs.
//
// On each change of the view, the operations that it shows are reduced to what the pixels can show: all of them are
// looked at, so this is exact, and 100,000 of them take milliseconds. Text from the run is only ever set as text.
(() => {
  const OUTCOMES = ["ok", "fail", "info"];
  const MARKERS = Object.entries({circle: "●", square: "■", triangle: "▲", diamond: "◆", star: "★", plus: "✚", hex: "⬣", inverted_triangle: "▼", x: "✕"});
  const BORDER_LEFT = 84, BORDER_RIGHT = 14;
  const UNMERGED_MAX = 500;  // up to this many offending operations always have bars of their own
  const WIDE = 3;  // bars narrower than this many pixels may be merged
  const POINTS_MAX = 3000;  // more points of one outcome than this are drawn as their density

  const page = document.documentElement;
  const colour = (name) => getComputedStyle(page).getPropertyValue(`--${name}`).trim();
  const rest = () => new Promise((done) => setTimeout(done));  // let the browser paint and handle input
  const idle = () => new Promise((done) =>
    "requestIdleCallback" in window ? requestIdleCallback(done, {timeout: 100}) : setTimeout(done, 1));

  async function unpack(base64) {
    const packed = new Blob([decodeBase64(base64)]);
    return new Response(packed.stream().pipeThrough(new DecompressionStream("gzip"))).text();
  }

  const rgb = (hex) => [1, 3, 5].map((at) => parseInt(hex.slice(at, at + 2), 16));

  // --- charts -----------------------------------------------------------------------------------------

  let data, span, restTimer, whole, operations, ndarray;
  const plots = new Map();    // name -> Bokeh figure that is drawn
  const unfiltered = new WeakMap();  // data source -> its rows for all nodes
  const ruler = document.createElement("canvas").getContext("2d");

  // Shortens a label to `room` pixels. Returns "" if too little of it would be left.
  function fitLabel(text, size, room) {
    ruler.font = `${size}px helvetica`;
    const fits = (label) => ruler.measureText(label).width <= room;
    if (fits(text)) return text;
    let length = Math.min(text.length, Math.floor(room / 4));
    while (length >= 5 && !fits(`${text.slice(0, length)}…`)) length--;
    return length >= 5 ? `${text.slice(0, length)}…` : "";
  }

  // Seconds per pixel, and the width of a chart's frame.
  function pixels(name) {
    const width = Math.max($(`[data-chart=${name}]`).clientWidth - BORDER_LEFT - BORDER_RIGHT, 50);
    return [(span.end - span.start) / width, width];
  }

  const listSources = (plot) => [...new Set(plot.renderers.map((renderer) => renderer.data_source))];

  // Replaces the rows of a data source. Its columns stay, and are taken from the properties of `rows`.
  function fill(plot, name, rows) {
    const source = listSources(plot).find((one) => one.name === name);
    if (!source || !(rows.length || source.get_length())) return;
    source.data = Object.fromEntries(Object.keys(source.data).map((column) => [column, rows.map((row) => row[column])]));
  }

  function describe(i, count = 1) {
    const {start, end, text} = operations;
    if (count > 1) return {what: pluralize(count, "operation"), when: "Zoom in to tell them apart.", who: operations.getName("node", i), hint: ""};
    const when = `${start[i].toFixed(6)} s to ${end[i].toFixed(6)} s (${formatDuration(end[i] - start[i])})`;
    return {what: text[i], when, who: operations.describeClient(i), hint: operations.describeOutcome(i)};
  }

  const getLayer = (i) => operations.offending.has(i) ? "offence" : operations.getName("outcome", i);
  const getMarker = (code) => MARKERS[Math.min(code, MARKERS.length - 1)];
  const getLatency = (plot, i) => Math.max(operations.end[i] - operations.start[i], plot.y_range.start);
  const listSelected = () => operations.selected === undefined ? [] : [operations.selected];

  // Returns the operations that ended in the time range, by the names that `classify` gives them.
  function groupEnded(classify) {
    const groups = {ok: [], fail: [], info: [], offence: []}, {end} = operations, last = span.end;
    for (const i of operations.shown) if (end[i] <= last) groups[classify(i)].push(i);
    return groups;
  }

  // Points, with a marker per function. A layer with more than POINTS_MAX points is drawn as a density
  // image, in which a single point is still visible.
  function drawLatency(plot) {
    const {end, facets} = operations, [pixel, width] = pixels("latency"), height = 256;
    const {start: bottom, end: top} = plot.y_range, left = span.start, scale = height / Math.log(top / bottom);
    const wide = Math.ceil(width), picture = new Uint32Array(wide * height);
    const place = (i) => ({x: end[i], y: getLatency(plot, i), marker: getMarker(facets.f.codes[i])[0], ...describe(i)});
    for (const [layer, places] of Object.entries(groupEnded(getLayer))) {
      const isDense = places.length > POINTS_MAX;
      fill(plot, `latency-${layer}`, isDense ? [] : places.map(place));
      if (!isDense) continue;
      const count = new Uint32Array(wide * height), [red, green, blue] = rgb(colour(layer));
      for (const i of places) {
        const x = Math.min(Math.floor((end[i] - left) / pixel), wide - 2);
        const y = Math.min(Math.floor(Math.log(Math.max((end[i] - operations.start[i]) / bottom, 1)) * scale), height - 2);
        const at = y * wide + x;
        for (const cell of [at, at + 1, at + wide, at + wide + 1]) count[cell]++;
      }
      count.forEach((found, cell) => {
        if (!found) return;
        const alpha = Math.min(255, 150 + 30 * Math.log2(found));
        picture[cell] = (alpha << 24 | blue << 16 | green << 8 | red) >>> 0;
      });
    }
    const image = ndarray(picture.buffer, {dtype: "uint32", shape: [height, wide]});
    fill(plot, "latency-density", [{image, x: left, y: bottom, dw: span.end - left, dh: top - bottom}]);
    fill(plot, "latency-selected", listSelected().map(place));
  }

  // Divides the time range into bins of about 20 operations, and lists each outcome's latencies in each bin.
  function binLatencies() {
    const {start, end, open, shown} = operations, left = Math.max(span.start, 0);
    const length = Math.round(Math.min(Math.max(shown.length / 20, 10), 200));
    const width = Math.max(Math.min(span.end, whole) - left, 1e-6) / length;  // a range may lie beyond the run's end
    const groups = groupEnded((i) => operations.getName("outcome", i)), bins = {};
    for (const outcome of OUTCOMES) {
      bins[outcome] = Array.from({length}, () => []);
      for (const i of groups[outcome]) {
        if (!open[i]) bins[outcome][Math.min(Math.floor((end[i] - left) / width), length - 1)]?.push(end[i] - start[i]);
      }
    }
    return {left, width, bins};
  }

  function drawQuantiles(plot) {
    const {left, width, bins} = binLatencies(), quantiles = bins.ok.map(computeQuantiles);
    ["p50", "p95", "p99", "max"].forEach((name, which) => fill(plot, `quantiles-${name}`,
      quantiles.map((values, bin) => ({x: left + (bin + 0.5) * width, y: Math.max(values[which], plot.y_range.start)}))));
  }

  function drawRate(plot) {
    const {left, width, bins} = binLatencies();
    for (const outcome of OUTCOMES) {
      const steps = bins[outcome].flatMap(({length}, bin) => [bin, bin + 1].map((edge) => ({x: left + edge * width, y: length / width})));
      fill(plot, `rate-${outcome}`, steps.some(({y}) => y) ? steps : []);
    }
    plot.y_range.end = 1.08 * Math.max(1, ...Object.values(bins).flat().map(({length}) => length / width));
  }

  // Returns the bars. Narrow ones of one row and layer are merged if they are less than a pixel apart, except the
  // few of a proof. A bar is covered if another of its row overlaps it, as happens when many clients share a row.
  function listBars(pixel) {
    const {start, end, row, offending} = operations, bars = [], latest = [], furthest = [];
    for (const i of operations.shown) {
      const layer = getLayer(i), last = (latest[row[i]] ??= {})[layer], rival = furthest[row[i]];
      const isNarrow = end[i] - start[i] < WIDE * pixel && (layer !== "offence" || offending.size > UNMERGED_MAX);
      const isCovered = start[i] < rival?.right;
      if (isCovered) rival.isCovered = true;
      if (isNarrow && last?.isNarrow && start[i] - last.right < pixel) {
        last.right = Math.max(last.right, end[i]);
        last.count++;
      } else {
        bars.push(latest[row[i]][layer] = {i, layer, left: start[i], right: end[i], count: 1, isNarrow, isCovered});
      }
      if (!(rival?.right > end[i])) furthest[row[i]] = latest[row[i]][layer];
    }
    return bars;
  }

  function drawTimeline(plot) {
    const {start, end, row, text} = operations, [pixel] = pixels("timeline"), {start: from, end: to} = span;
    const layers = {ok: [], fail: [], info: [], offence: [], flag: [], words: []};
    const inks = Object.fromEntries([...OUTCOMES, "offence"].map((layer) => [layer, colour(`on-${layer}`)]));
    const plainInk = colour("text");
    const frame = (i, left, right) => ({left, right: Math.max(right, left + pixel), top: row[i] - 0.38, bottom: row[i] + 0.38});
    for (const {i, layer, left, right, count, isCovered} of listBars(pixel)) {
      const goesOn = count === 1 && right > view.to, about = describe(i, count), x = Math.max(left, from), y = row[i];
      const least = layer === "offence" ? left + WIDE * pixel : left;
      layers[layer].push(Object.assign(frame(i, left, Math.max(right, least)), about, {fill_alpha: goesOn ? 0.25 : 1}));
      if (layer === "offence") layers.flag.push({x, y: y - 0.38, ...about});
      if (goesOn) layers.words.push({x: to, y, text: "▸", text_align: "right", text_color: plainInk});
      const room = (Math.min(right, to) - x) / pixel - (goesOn ? 18 : 8);
      if (count > 1 || isCovered || room < 20) continue;
      const whenEnded = `${text[i]} (until ${right.toFixed(3)} s)`;
      const label = goesOn && fitLabel(whenEnded, 11, room) === whenEnded ? whenEnded : fitLabel(text[i], 11, room);
      if (label) layers.words.push({x: x + 4 * pixel, y, text: label, text_align: "left", text_color: goesOn ? plainInk : inks[layer]});
    }
    layers.selected = listSelected().map((i) => frame(i, start[i], end[i]));
    for (const [layer, rows] of Object.entries(layers)) fill(plot, `timeline-${layer}`, rows);
  }

  // Shortens each fault's label to fit the visible part of its interval.
  function drawFaults(plot) {
    const [pixel] = pixels("faults");
    for (const source of listSources(plot)) {
      const {left, right, what} = source.data, x = left.map((at) => Math.max(at, span.start));
      const text = what.map((words, i) => fitLabel(words, 12, (Math.min(right[i], span.end) - x[i]) / pixel - 8));
      source.data = {...source.data, x, text};
    }
  }

  function filterByNode(source) {
    if (!unfiltered.has(source)) unfiltered.set(source, source.data);
    const columns = unfiltered.get(source), passes = columns.node.map((node) => view.admits("node", [node]));
    source.data = Object.fromEntries(Object.entries(columns).map(([name, values]) => [name, values.filter((_, i) => passes[i])]));
  }

  const DRAW = {latency: drawLatency, quantiles: drawQuantiles, rate: drawRate, timeline: drawTimeline, faults: drawFaults};

  // Only the charts near the window are drawn at once. The others wait until they come near, or until the view rests.
  const stale = new Set(), near = new Set();
  const watcher = new IntersectionObserver((entries) => {
    for (const {target, isIntersecting} of entries) near[isIntersecting ? "add" : "delete"](plots.get(target.dataset.chart));
    near.forEach(refresh);
  }, {rootMargin: "100px"});

  function refresh(plot) {
    if (!stale.delete(plot)) return;
    DRAW[plot.name]?.(plot);
    listSources(plot).filter((source) => "node" in source.data).forEach(filterByNode);
    if (operations) fill(plot, "selected", listSelected().map((i) => ({left: operations.start[i], right: operations.end[i]})));
  }

  // Returns the view's time range, within the bounds of the charts.
  function getRange() {
    const start = Math.min(Math.max(view.getNumber("from", 0), -0.02 * whole), whole);
    return {start, end: Math.max(Math.min(view.getNumber("to", whole), 1.02 * whole), start + 2e-6)};
  }

  function redraw() {
    span.setv(getRange());
    $("#shown").textContent = `${span.start.toFixed(3)} s to ${span.end.toFixed(3)} s`;
    plots.forEach((plot) => stale.add(plot));
    near.forEach(refresh);
    clearTimeout(restTimer);
    restTimer = setTimeout(() => plots.forEach(refresh), 1000);
  }

  // Selects the fault or the operation at a position of a chart, in pixels.
  function pick(plot, {x_scale: across, y_scale: down}, x, y) {
    const at = across.invert(x), lane = Math.round(down.invert(y)), [pixel] = pixels(plot.name);
    const measureGap = (left, right) => Math.max(left - at, at - right, 0) / pixel;
    if (plot.name === "faults") {
      const {left = [], right, until} = listSources(plot)[lane]?.data ?? {};
      const hit = left.findLastIndex((_, i) => measureGap(left[i], right[i]) < 3);
      if (hit >= 0) view.change({from: left[hit], to: until[hit], op: ""});
    } else if (plot.name === "timeline" || plot.name === "latency") {
      const {start, end, row, shown} = operations;
      const measureDistance = plot.name === "timeline"
        ? (i) => row[i] === lane ? measureGap(start[i], end[i]) : Infinity
        : (i) => Math.hypot(measureGap(end[i], end[i]), down.compute(getLatency(plot, i)) - y);
      const nearest = shown.reduce((best, i) => measureDistance(i) < measureDistance(best) ? i : best, shown[0]);
      if (measureDistance(nearest) < 8) view.change({op: nearest});
    }
  }

  function paint(plot) {
    for (const model of plot.references()) {
      const tag = model.tags?.[0], has = (name) => name in model.properties;
      if (typeof tag === "string") {
        const ink = tag.replace(/^var\(--(.*)\)$/, (_, name) => colour(name)), values = {};
        for (const name of ["fill_color", "line_color", "text_color"]) if (has(name)) values[name] = ink;
        model.setv(values);
      } else if (has("major_label_text_color")) {
        const text = colour("text"), muted = colour("muted");
        model.setv({
          major_label_text_color: muted, axis_label_text_color: muted, axis_line_color: colour("line"),
          major_tick_line_color: colour("line"), ...(has("group_text_color") ? {group_text_color: text} : {}),
        });
      } else if (has("grid_line_color")) {
        model.setv({grid_line_color: colour("grid")});
      }
    }
  }

  function show(start, end) {
    const least = 2e-5, width = Math.min(Math.max(end - start, least), whole * 1.04);
    const middle = (start + end) / 2;
    const left = Math.min(Math.max(middle - width / 2, -0.02 * whole), 1.02 * whole - width);
    view.change(width < whole ? {from: left, to: left + width} : {from: "", to: ""});
  }

  function act(what) {
    const {start, end} = span, width = end - start;
    if (what === "in") show(start + width / 4, end - width / 4);
    if (what === "out") show(start - width / 2, end + width / 2);
    if (what === "left") show(start - width / 3, end - width / 3);
    if (what === "right") show(start + width / 3, end + width / 3);
    if (what === "all") view.change({from: "", to: ""});
  }

  async function drawCharts(bokeh) {
    const script = document.createElement("script");
    script.textContent = await bokeh;
    document.head.append(script);
    Bokeh.logger.set_level("warn");
    const doc = Bokeh.require("document/document").Document.from_json(data.charts);
    const {ViewManager} = Bokeh.require("core/view_manager");
    ({ndarray} = Bokeh.require("core/util/ndarray"));
    const views = new ViewManager([], Bokeh.index);
    const roots = new Map(doc.roots().map((root) => [root.name, root]));
    span = doc.roots()[0].x_range;
    whole = Math.max(data.seconds, 1e-6);
    view.onChange(redraw);
    redraw();
    span.change.connect(() => {  // by a drag or the wheel
      const {start, end} = getRange();
      if (Math.abs(span.start - start) + Math.abs(span.end - end) > 2e-6) view.change({from: span.start, to: span.end}, {isGradual: true});
    });
    const touch = matchMedia("(pointer: coarse)").matches;
    for (const place of all("[data-chart]")) {
      const name = place.dataset.chart, plot = roots.get(name);
      await rest();
      // A finger scrolls the page; it zooms with the buttons.
      if (touch) plot.toolbar.active_drag = null;
      paint(plot);
      const plotView = await views.build_view(plot);
      plotView.build(place);
      plots.set(name, plot);
      watcher.observe(place);
      plot.on_event("tap", ({sx, sy}) => pick(plot, plotView.frame, sx, sy));
      place.addEventListener("dblclick", () => act("all"));
      place.addEventListener("keydown", (event) => {
        const what = {ArrowLeft: "left", ArrowRight: "right", "+": "in", "=": "in", "-": "out", "0": "all"}[event.key];
        if (!what || event.ctrlKey || event.metaKey || event.altKey) return;
        event.preventDefault();
        act(what);
      });
    }
    redraw();
    const repaint = () => { plots.forEach(paint); redraw(); };
    matchMedia("(prefers-color-scheme: dark)").addEventListener("change", repaint);
    addEventListener("beforeprint", () => { page.classList.add("paper"); repaint(); });
    addEventListener("afterprint", () => { page.classList.remove("paper"); repaint(); });
    addEventListener("resize", redraw);
  }

  // --- pictures of evidence ------------------------------------------------------------------------------

  // The note below a picture describes the hovered or focused element. Arrow keys move the focus.
  function readNotes(picture) {
    const things = [...picture.querySelectorAll("[data-note]")], note = picture.nextElementSibling;
    if (!things.length) return;
    const first = picture.querySelector(".stuck") ?? things[0], rest = note.textContent;
    const tell = (event) => {
      const near = event.target.closest("[data-note]"), thing = picture.contains(near) ? near : null;
      note.textContent = thing?.dataset.note ?? rest;
      note.classList.toggle("stuck", thing ? thing.matches(".stuck") : first.matches(".stuck"));
    };
    first.tabIndex = 0;
    picture.addEventListener("pointerover", tell);
    picture.addEventListener("focusin", tell);
    for (const left of ["pointerleave", "focusout"]) {
      picture.addEventListener(left, () => tell({target: document.activeElement ?? picture}));
    }
    picture.addEventListener("keydown", (event) => {
      const by = {ArrowRight: 1, ArrowDown: 1, ArrowLeft: -1, ArrowUp: -1}[event.key], at = things.indexOf(event.target);
      if (!by || at < 0) return;
      event.preventDefault();
      things[(at + by + things.length) % things.length].focus();
    });
  }

  // A picture that is wider than the page opens at the operation in which the violation shows.
  function revealCulprit(picture) {
    const bar = picture.querySelector(".culprit, .stuck")?.getBoundingClientRect(), box = picture.getBoundingClientRect();
    if (bar) picture.scrollLeft += Math.max(0, Math.min(bar.right + 4 - box.right, bar.left - box.left));
  }

  // SVG has no sticky positioning, so the row labels are moved as the picture scrolls.
  function pinRowLabels(picture) {
    const labels = picture.querySelectorAll("text.row");
    const move = () => labels.forEach((label) => label.setAttribute("transform", `translate(${picture.scrollLeft})`));
    picture.addEventListener("scroll", move);
    move();
  }

  // --- the page -----------------------------------------------------------------------------------------

  async function start() {
    const address = location.hash;
    if (document.readyState !== "complete") await new Promise((done) => addEventListener("load", done));
    await idle();
    const bokeh = unpack($("#bokeh").textContent);
    data = JSON.parse(await unpack($("#data").textContent));
    if (window.privateLogs) Object.assign(data, JSON.parse(await unpack(window.privateLogs)));
    // A folded view has no width to draw in.
    const protocol = $("#protocol"), drawProtocol = () => window.drawProtocol(data.protocol);
    if (protocol?.open) drawProtocol(); else protocol?.addEventListener("toggle", drawProtocol, {once: true});
    performance.mark("protocol");
    operations = data.operations && loadOperations(data.operations);
    const nodes = [...(operations?.listNames("node") ?? []).map((node) => [node, node]), ...Object.entries(data.nodes)];
    view.offer("node", new Map(nodes));
    $("#markers")?.append(...operations.facets.f.names.map(([f], code) => make("span", `${getMarker(code)[1]} ${f}`)));
    view.draw();
    if ($("[data-chart]")) await drawCharts(bokeh);
    window.drawLogs(data, operations);
    // The charts have moved the sections. After a reload or Back, the browser knows better where the reader was.
    if (performance.getEntriesByType("navigation")[0]?.type === "navigate" && location.hash === address) view.revealSection();
  }

  // Keeps each number on the line of its unit.
  function bindUnits() {
    const texts = document.createTreeWalker($("main"), NodeFilter.SHOW_TEXT), unit = /(?<=\d) (?=([mµn]?s|min|h|[KM]iB)\b)/g;
    while (texts.nextNode()) {
      const text = texts.currentNode, bound = text.data.replace(unit, "\u00a0");
      if (bound !== text.data && !text.parentElement.closest("code, pre, svg")) text.data = bound;
    }
  }

  // A long promise leaves less of the first screen for the chart, whose lanes then shrink.
  function fitChart(chart) {
    const overflows = () => chart.getBoundingClientRect().bottom + scrollY > Math.max(innerHeight, 800);
    for (let excess = 20; excess <= 200 && overflows(); excess += 20) chart.style.setProperty("--excess", `${excess}px`);
  }

  bindUnits();
  if (innerWidth >= 1000) all("#whole-run").forEach(fitChart);
  all(".picture").forEach(readNotes);
  all(".evidence .picture").forEach(revealCulprit);
  all(".repeated").forEach((fold) => fold.addEventListener("toggle", () => fold.querySelectorAll(".picture").forEach(revealCulprit)));
  all(".evidence .picture").forEach(pinRowLabels);
  all("[data-do]").forEach((button) => button.addEventListener("click", () => span && act(button.dataset.do)));

  const drawn = start().then(() => {
    performance.mark("drawn");
    page.dataset.state = "drawn";
  }).catch((error) => {
    page.dataset.state = "failed";
    const told = document.createElement("p");
    told.className = "warning";
    told.textContent = `The charts and logs could not be drawn: ${error}`;
    $("#about").before(told);
    console.error(error);
  });
  // Exposed for tests, and for use in the browser's console.
  window.report = {drawn, act, get span() { return span; }, get plots() { plots.forEach(refresh); return plots; }};
})();
