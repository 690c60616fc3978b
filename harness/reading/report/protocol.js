"use strict";
// Draws the protocol view: a lane for each node, the messages between them, and each node's current state.
//
// The time axis is not to scale, because much can happen in a millisecond, and then nothing for a second.
// Only the steps near the selected one are drawn. Each datacenter has its own terms, logs and members, so the view
// shows one at a time.
window.drawProtocol = ({nodes: allNodes, datacenters, home, steps, faults, broken, why, evidence, messages, looked_into: lookedInto}) => {
  const $ = (selector) => document.querySelector(`#protocol ${selector}`);
  const SVG = "http://www.w3.org/2000/svg";
  const LANE = innerWidth < 640 ? 44 : 58, LEFT = 64, TERMS = 8, BAR = 15;
  const UNDER_WAY = 0.3;  // seconds; a message sent this close to the end may still be in flight
  const BAND = {leader: 20, candidate: 12, "pre-candidate": 8, follower: 4};
  const BELIEF = {joined: "alive", cleared: "alive", updated: "alive"};
  const bars = rows();
  const TOP = 30 + bars * BAR;
  const NEAR = 6;  // rows of the transcript before and after the chosen message
  // For a user's own program, only the messages are known. Its clients share a lane, and each service has one.
  const laneOf = (name) => /^c\d+$/.test(name) ? "clients" : name;
  let nodes, lanes, lane, height, datacenter;
  const views = {
    raft: (step) => step.role || step.ended || step.about === "vote" || step.about === "log",
    gossip: (step) => step.member || step.ended || step.about === "gossip",
  };
  const LEGENDS = {
    raft: `A band is a server, in the colour of its term: thick if it leads, thin if it follows.${lookedInto
      ? " A box is a log entry: its term is inside, its index on top. It has a frame once the server knows that it is committed." : ""}`,
    gossip: "Each row of the table shows what one member believes of the others.",
  };
  let shown, moments, places, at = 0;  // the view's steps, their sorted times, and the x of each time
  let tale = [];  // the story's events

  // Assigns overlapping faults to separate rows, and returns the number of rows.
  function rows() {
    const free = [];
    for (const fault of faults) {
      fault.row = free.findIndex((end) => end <= fault.start);
      if (fault.row < 0) fault.row = free.length;
      free[fault.row] = fault.end;
    }
    return free.length;
  }

  function make(tag, attributes, text) {
    const element = document.createElementNS(SVG, tag);
    for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
    if (text !== undefined) element.textContent = text;
    return element;
  }

  function element(tag, className, text) {
    const made = document.createElement(tag);
    if (className) made.className = className;
    if (text !== undefined) made.textContent = text;
    return made;
  }

  const end = steps.at(-1).at;
  // A real network is fast, and a shrunk run is short. There, a message that met a fault counts as lost.
  const inFault = (step) => messages && faults.some((fault) => fault.start <= step.at && step.at <= fault.end);
  const fate = (step) => step.arrived !== undefined ? "arrived" : step.at > end - UNDER_WAY && !inFault(step) ? "under way" : "lost";
  const time = (seconds) => seconds < 0 ? "During the set-up" : `${seconds.toFixed(3)} s`;
  const shortened = (text, room) => text.length <= room ? text : room < 4 ? "" : `${text.slice(0, room - 1)}…`;
  const termClass = (term) => `term term-${term % TERMS}`;

  // --- layout

  // Selects the steps and the nodes of a protocol in the chosen datacenter, or the messages that match a filter.
  function select(view) {
    datacenter = $("[name=datacenter]:checked")?.value;
    nodes = datacenters[datacenter] ?? allNodes;
    if (view === "raft" && !messages) {
      const servers = new Set(steps.filter((step) => step.role || step.about === "log").map((step) => step.node));
      nodes = nodes.filter((node) => servers.has(node));
    }
    const here = new Set(nodes), isHere = (step) => here.has(step.node) && (!datacenter || here.has(step.member ?? step.node));
    shown = messages ? matching(view) : steps.filter(views[view]).filter(isHere);
    lanes = messages ? [...new Set(["clients", ...nodes, ...steps.map((step) => laneOf(step.to))])] : nodes;
    lane = new Map(lanes.map((node, i) => [node, TOP + i * LANE]));
    height = TOP + lanes.length * LANE - LANE / 2;
  }

  // Hides lanes that would be empty, and explains only what is drawn. Logs have no messages.
  function explain(view) {
    const hasMessages = shown.some((step) => step.to), hasLanes = hasMessages || shown.some((step) => step.role);
    $(".picture").hidden = !hasLanes;
    $("p.hint span").textContent = [
      datacenter && `This is ${datacenter}. Each datacenter has its own leader, log and LAN pool.`,
      !messages && LEGENDS[view],
      hasMessages && "A line is a message: it arrives at the dot, or is lost at the cross.",
      hasLanes && "Time runs to the right, but not to scale.",
    ].filter(Boolean).join(" ");
  }

  function choose() {
    const before = shown?.[at]?.at, view = $(messages ? "[type=search]" : "[name=view]:checked").value;
    select(view);
    explain(view);
    if (!shown.length) {
      $("output").textContent = messages ? "No message has these words." : "Nothing of this protocol is known.";
      for (const part of ["svg", "tbody"]) $(part).replaceChildren();
    }
    const times = new Set();
    for (const step of shown) {
      times.add(step.at);
      if (step.arrived !== undefined) times.add(step.arrived);
    }
    moments = [...times].sort((one, other) => one - other);
    places = new Float64Array(moments.length);
    for (let i = 1, x = 0; i < moments.length; i++) {
      x += (messages ? 16 : 7) + Math.min(messages ? 30 : 60, 9 * Math.log2(1 + (moments[i] - moments[i - 1]) * 1000));
      places[i] = x;
    }
    $("[type=range]").max = Math.max(shown.length - 1, 0);
    story();
    const opening = before === undefined && mainEvent(view);
    if (opening) tell(opening); else go(stepAt(before ?? (messages ? 0 : Infinity)));
  }

  // Chooses the step to show first. Gossip is checked long after the error, when nothing is left to see.
  function mainEvent(view) {
    const first = (has) => tale.find((event) => event.at >= 0 && has(event));
    return (view === "gossip" && first((event) => event.mistake)) || tale.find((event) => event.tone === "broken")
      || first((event) => event.rare) || first((event) => event.why && event.tone !== "done") || first((event) => event.why);
  }

  // Finds the last step up to a time. The history's events are responses that have reached their clients.
  function stepAt(seconds, isAnswer) {
    const answered = (step) => laneOf(step.to) === "clients" && step.arrived <= seconds;
    return shown.findLastIndex(messages && isAnswer ? answered : (step) => step.at <= seconds);
  }

  // Selects the messages that contain all these words, and their replies. A number must match exactly.
  function matching(text) {
    const escaped = text.split(/[\s,]+/).filter(Boolean).map((word) => word.replace(/\W/g, "\\$&"));
    const wanted = escaped.map((word) => new RegExp(`(?<!\\d)${word}${/\d$/.test(word) ? "(?!\\d)" : ""}`));
    const asked = new Set();
    return steps.filter((step) => {
      const [, reply, id] = step.says.match(/( re)? #(\S+)$/) ?? [];
      const has = wanted.every((word) => word.test(`${step.node} ${step.to} ${step.says} ${fate(step)}`));
      if (has && id && !reply) asked.add(`${step.node} ${id}`);
      return has || (reply && asked.has(`${step.to} ${id}`));
    });
  }

  // Returns the x of any time, including a time between two steps.
  function place(seconds) {
    let low = 0, high = moments.length;
    while (low < high) {
      const middle = (low + high) >> 1;
      if (moments[middle] < seconds) low = middle + 1; else high = middle;
    }
    if (low === moments.length) return (places.at(-1) ?? 0) + 30;
    if (moments[low] === seconds || !low) return places[low];
    return (places[low - 1] + places[low]) / 2;
  }

  // --- the lanes

  function draw() {
    const svg = $("svg"), width = svg.parentElement.clientWidth, room = width - LEFT;
    const here = place(shown[at].at);
    const left = Math.max(0, Math.min(here - room * 0.6, place(Infinity) - room)), x = (seconds) => LEFT + place(seconds) - left;
    const first = Math.max(0, shown.findIndex((step) => place(step.arrived ?? step.at) > left - 80));
    const near = [];
    for (let i = first; i < shown.length && place(shown[i].at) < left + room + 80; i++) near.push([shown[i], i]);
    svg.setAttribute("viewBox", `0 0 ${width} ${height}`);
    svg.setAttribute("width", width);
    svg.setAttribute("height", height);
    const parts = [];
    for (const fault of faults) {
      const from = Math.max(x(fault.start), LEFT), to = Math.min(x(fault.end), width);
      if (to <= from) continue;
      const shade = make("g", {class: "fault"});
      const y = fault.row * BAR, wide = to - from, fill = fault.colour;
      shade.append(make("title", {}, fault.text), make("rect", {x: from, y, width: wide, height: height - y, fill}));
      shade.append(make("rect", {x: from, y, width: wide, height: BAR - 2, fill, class: "bar"}));
      shade.append(make("text", {x: from + 5, y: y + 10}, shortened(fault.text, Math.floor((wide - 8) / 6.8))));
      parts.push(shade);
    }
    for (const node of lanes) parts.push(make("line", {class: "row", x1: LEFT, x2: width, y1: lane.get(node), y2: lane.get(node)}));
    parts.push(...bands(x, width, left + room), ...near.filter(([step]) => step.to).map(([step, i]) => message(step, i, x)));
    parts.push(make("line", {class: "now", x1: x(shown[at].at), x2: x(shown[at].at), y1: TOP - 24, y2: height}));
    parts.push(make("rect", {class: "cover", x: 0, y: 0, width: LEFT - 4, height}));
    for (const node of lanes) parts.push(make("text", {class: "name", x: 0, y: lane.get(node) + 5}, node));
    svg.replaceChildren(...parts);
  }

  // Draws each server's role in the colour of its term. A higher role has a thicker line.
  function bands(x, width, right) {
    const found = [], open = new Map();
    const close = (node, until) => {
      const {from, step} = open.get(node) ?? {};
      open.delete(node);
      if (!step || until <= LEFT || from >= width) return;
      const start = Math.max(from, LEFT), high = BAND[step.role] ?? 6, y = lane.get(node);
      const band = make("g", {class: termClass(step.term)});
      band.append(make("title", {}, `${node}: ${step.role} in term ${step.term}`));
      band.append(make("rect", {x: start, y: y - high / 2, width: Math.max(Math.min(until, width) - start, 1), height: high}));
      const words = `${step.role} ${step.term}`;
      if (Math.min(until, width) - start > words.length * 7 && step.role !== "follower") {
        band.append(make("text", {x: start + 4, y: y - high / 2 - 4}, words));
      }
      found.push(band);
    };
    for (const step of shown) {
      if (!step.role && !step.ended) continue;
      const last = open.get(step.node), from = x(step.at);
      if (place(step.at) > right + 80) break;
      if (last && step.role === last.step.role && step.term === last.step.term) continue;
      close(step.node, from);
      if (step.role) open.set(step.node, {from, step});
    }
    for (const node of [...open.keys()]) close(node, width + 1);
    return found;
  }

  function message(step, i, x) {
    const what = fate(step), lost = what === "lost", from = [x(step.at), lane.get(laneOf(step.node))];
    let to = [what === "arrived" ? x(step.arrived) : from[0] + 26, lane.get(laneOf(step.to)) ?? TOP];
    if (what !== "arrived") to = [to[0], from[1] + (to[1] - from[1]) * 0.55];
    const arrow = make("g", {class: `message ${step.about}${what === "arrived" ? "" : " lost"}${i === at ? " chosen" : ""}`, "data-step": i});
    arrow.append(make("title", {}, `${step.node} to ${step.to}: ${step.says} (${what})`));
    const line = {x1: from[0], y1: from[1], x2: to[0], y2: to[1]};
    arrow.append(make("line", {...line, class: "wide"}), make("line", line));
    if (lost) arrow.append(make("path", {d: `M${to[0] - 4} ${to[1] - 4}l8 8m0-8l-8 8`}));
    if (what === "arrived") arrow.append(make("circle", {cx: to[0], cy: to[1], r: 2.6}));
    if (messages) arrow.append(label(step.says.split(" ")[0], from, to));
    return arrow;
  }

  // Draws a label along a message's line, cut to the line's length.
  function label(text, [x1, y1], [x2, y2]) {
    const turn = `translate(${(x1 + x2) / 2} ${(y1 + y2) / 2}) rotate(${Math.atan2(y2 - y1, x2 - x1) * 180 / Math.PI})`;
    const room = Math.max(6, Math.floor(Math.hypot(x2 - x1, y2 - y1) / 6));
    return make("text", {transform: turn, y: -3, "text-anchor": "middle"}, shortened(text, room));
  }

  // --- the nodes' state at the selected step

  function now() {
    const known = new Map();
    const beliefs = new Map(nodes.map((node) => [node, new Map()]));
    for (const step of shown.slice(0, at + 1)) {
      if (step.role || step.ended) known.set(step.node, step);
      if (step.member) beliefs.get(step.node)?.set(step.member, BELIEF[step.believes] ?? step.believes);
      if (step.ended) beliefs.get(step.node)?.clear();
    }
    const table = $("tbody"), isRaft = $("[name=view]:checked").value === "raft";
    const running = [...known.values()].filter((state) => state.role);
    const indexes = columns(running), classOf = (index) => conflicts(running, index) ? "entries conflict" : "entries";
    const top = isRaft
      ? heads(datacenter ?? "node", "role", "term", "voted for", ...indexes.map((index, i) => index > indexes[i - 1] + 1 ? `…${index}` : index))
      : heads(datacenter ?? "member", ...nodes.map((node) => `sees ${node} as`));
    if (isRaft) indexes.forEach((index, i) => top.children[4 + i].className = classOf(index));
    $("thead").replaceChildren(top);
    table.replaceChildren(...nodes.map((node) => {
      const row = element("tr"), state = known.get(node), head = element("th", "", node);
      head.scope = "row";
      row.append(head);
      if (!isRaft) {
        row.append(...nodes.map((other) => element("td", beliefs.get(node).get(other) ?? "", other === node ? "—" : beliefs.get(node).get(other) ?? "")));
        return row;
      }
      if (!state || state.ended) {
        const gone = element("td", "none", state ? "does not run" : "");
        gone.colSpan = 3 + indexes.length;
        row.append(gone);
        return row;
      }
      const term = element("td"), log = logOf(state);
      term.append(element("span", termClass(state.term ?? 0), state.term ?? 0));
      row.append(element("td", state.role, state.role), term, element("td", "", state.vote ?? ""), ...indexes.map((index) => {
        const cell = element("td", classOf(index)), one = log.get(index), committed = index <= (state.commit ?? 0);
        if (one === undefined) {
          cell.textContent = index <= state.last ? "…" : "";
          return cell;
        }
        cell.append(element("span", `${termClass(one)}${committed ? " committed" : ""}`, one));
        cell.title = `entry ${index} of term ${one}${committed ? ", committed" : ""}`;
        return cell;
      }));
      return row;
    }));
  }

  // The terms of a server's last entries, by index.
  const logOf = (state) => new Map((state.terms ?? []).map((term, i) => [(state.last ?? 0) - state.terms.length + i + 1, term]));

  // Logs are compared by index, so each index has one column. The end of every log is shown, as far as there is room.
  function columns(states) {
    const room = ($(".picture").clientWidth - 220) / 34;
    for (let each = 12; ; each--) {
      const indexes = new Set(states.flatMap((state) => [...logOf(state).keys()].slice(-each)));
      if (indexes.size <= room || each === 2) return [...indexes].sort((one, other) => one - other);
    }
  }

  // Whether a leader's entry conflicts with one that a server committed in the same or an earlier term.
  function conflicts(states, index) {
    const differ = (...both) => both.every((one) => logOf(one).has(index)) && logOf(both[0]).get(index) !== logOf(both[1]).get(index);
    return states.some((leader) => leader.role === "leader"
      && states.some((other) => other.term <= leader.term && other.commit >= index && differ(leader, other)));
  }

  function transcript() {
    const first = Math.max(0, Math.min(at - NEAR, shown.length - 2 * NEAR - 1));
    $("thead").replaceChildren(heads("sent", "from → to", "message"));
    $("tbody").replaceChildren(...shown.slice(first, first + 2 * NEAR + 1).map((step, i) => {
      const row = element("tr", first + i === at ? "chosen" : ""), lost = fate(step) === "lost";
      row.dataset.step = first + i;
      row.append(element("td", "", time(step.at)), element("td", "", `${step.node} → ${step.to}`));
      row.append(element("td", lost ? "says gone" : "says", lost ? `${step.says} (lost)` : step.says));
      return row;
    }));
  }

  function heads(...words) {
    const row = element("tr");
    row.append(...words.map((word) => Object.assign(element("th", "", word), {scope: "col"})));
    return row;
  }

  function words(step) {
    if (step.says) {
      const after = {
        arrived: `It arrives ${Number(((step.arrived - step.at) * 1000).toPrecision(2))} ms later.`,
        lost: "It is lost.", "under way": "The run ends before it arrives.",
      }[fate(step)];
      return `${step.node} to ${step.to}: “${step.says}” ${after}`;
    }
    if (step.member) return `${step.node} now sees ${step.member} as ${BELIEF[step.believes] ?? step.believes}.`;
    if (step.ended) return `${step.node} ends.`;
    const log = lookedInto ? `, with ${step.last ?? 0} entries, ${step.commit ?? 0} of them committed` : "";
    return `${step.node} is ${step.role} in term ${step.term ?? 0}${log}.`;
  }

  function go(to, event) {
    if (!shown.length) return;
    at = Math.max(0, Math.min(to, shown.length - 1));
    $("[type=range]").value = at;
    $("[type=range]").setAttribute("aria-valuetext", `${time(shown[at].at)}: ${words(shown[at])}`);
    $("output").textContent = `${time(shown[at].at)}: ${words(shown[at])}`;
    if (event?.why) $("output").prepend(...event.why.split("\n").map((part) => element("span", "", part)));
    for (const one of tale) one.button.ariaCurrent = one === event ? "step" : null;
    draw();
    if (messages) transcript(); else now();
  }

  // --- the summary: leaders, lost entries and faults

  function tell(event) {
    go(stepAt(event.at, event.tone !== "done"), event);
    $("ol").scrollLeft = event.button.offsetLeft - 40;
    $("ol").scrollTop = event.button.offsetTop - 40;
  }

  function story() {
    const found = faults.map((fault) => ({at: fault.start, text: fault.text, tone: "done", why: explained(fault.text)}));
    const before = new Map(), standing = new Map(), suspected = new Map();
    const led = new Set(shown.filter((step) => step.role === "leader").map((step) => step.term));
    const lastTerm = shown.reduce((most, step) => Math.max(most, step.term ?? 0), 0);
    for (const step of shown) {
      const told = faults.some((fault) => Math.abs(fault.start - step.at) < 0.05);  // the fault's own event covers it
      if (step.ended && !told && step.at < end) found.push({at: step.at, text: `${step.node} ends`, tone: "done"});
      if (step.member) found.push(...rumour(step, suspected));
      if (!step.role) continue;
      const old = before.get(step.node);
      before.set(step.node, step);
      if (step.role === "leader" && old?.role !== "leader") found.push({at: step.at, text: `${step.node} leads term ${step.term}`, tone: termClass(step.term),
        why: `${step.node} has won the election of term ${step.term}.`});
      if (step.role === "candidate" && (old?.role !== "candidate" || old.term !== step.term)) {
        const rivals = standing.get(step.term) ?? [];
        const isRepeat = rivals.includes(step.node);  // such as after a restart that lost the term
        if (!isRepeat) standing.set(step.term, [...rivals, step.node]);
        const both = `${rivals[0]} and ${step.node}`, split = lookedInto && !led.has(step.term) && step.term < lastTerm;
        if (isRepeat) found.push({at: step.at, tone: termClass(step.term), text: `${step.node} wants to lead term ${step.term} again`});
        else if (rivals.length === 1) found.push({at: step.at, tone: termClass(step.term), ...split ? {
          text: `split vote in term ${step.term}`, rare: true,
          why: `A split vote: ${both} both stand for election in term ${step.term}, and each votes for itself. Neither gets a majority, so this term has no leader. Raft uses random timeouts to make that rare.`,
        } : {text: `${both} both stand for election in term ${step.term}`}});
      }
      const terms = step.terms ?? [], newest = terms[terms.length - 1 - (step.last ?? 0) + (step.commit ?? 0)];
      if (step.role === "leader" && old?.role === "leader" && step.commit > (old.commit ?? 0) && newest < step.term) {
        found.push({at: step.at, text: `${step.node} commits entry ${step.commit} of the earlier term ${newest}`, tone: termClass(newest), mistake: true,
          why: `The mistake: in term ${step.term}, ${step.node} committed entry ${step.commit} of term ${newest} because a majority had it. But a server whose last entry has a later term can still be elected. A leader must first get an entry of its own term onto a majority.`});
      }
      const dropped = old && overwritten(old, step);
      if (dropped) found.push({at: step.at, text: `${step.node} drops entry ${dropped.index} of term ${dropped.term}`, tone: "lost", rare: true,
        why: `${step.node} had entry ${dropped.index} from term ${dropped.term}, and now drops it. Where two logs differ, the leader's log wins.`});
    }
    found.push(...evidence.map((one) => ({...one, tone: "lost"})));
    const mistake = found.findLast((event) => event.mistake && event.at <= broken);
    if (broken !== null && (datacenter ?? home) === home) found.push({at: broken, text: "the promise is broken", tone: "broken", why: messages ? "" : mistake ? `${why}\n${mistake.why}` : why});
    tale = found.sort((one, other) => one.at - other.at);
    $("ol").replaceChildren(...tale.map((event) => {
      const item = element("li"), button = event.button = element("button", event.tone, event.text);
      button.type = "button";
      button.title = time(event.at);
      button.addEventListener("click", () => tell(event));
      item.append(button);
      return item;
    }));
  }

  function explained(fault) {
    if (fault.includes("↛")) return `${fault}. The messages in the direction of a crossed arrow are lost.`;
    return fault.includes(" | ") ? `${fault}. No message crosses the bar.` : "";
  }

  // The events of a change of belief. `suspected` has the time since when each member is suspected by anyone.
  function rumour({at, node, member, believes}, suspected) {
    const since = suspected.get(member);
    if (believes === "suspected") {
      if (since !== undefined) return [];
      suspected.set(member, at);
      return [{at, text: `${node} suspects ${member}`, tone: "lost",
        why: `${node} suspects ${member}, because a probe got no response. If ${member} lives, it has a short time to refute that.`}];
    }
    suspected.delete(member);
    if (believes === "cleared" && since !== undefined) return [{at, text: `${member} refutes`, tone: "lost", rare: true,
      why: `${member} has refuted the suspicion: it says that it is alive, with a higher incarnation number. The higher number wins.`}];
    if (believes !== "failed") return [];
    const said = shown.filter((step) => step.at >= since && step.at <= at && step.says);
    const heard = said.find((step) => step.to === member && step.arrived < at && step.says.includes(`suspects ${member}.`));
    const answers = heard ? said.filter((step) => step.node === member && step.at > heard.arrived) : [];
    const failed = {at, text: `${node} calls ${member} failed`, tone: "lost"};
    if (!answers.length || said.some((step) => step.node === member && step.says.includes(`${member} is alive`))) {
      return [{...failed, why: `${node} calls ${member} failed: no refutation has reached it in time.`}];
    }
    const silence = `${member} missed a probe, and heard at ${time(heard.arrived)} that it is suspected. It had to refute that by saying “I am alive” with a higher incarnation number. It sent other messages, but no refutation.`;
    return [
      {at: heard.arrived, text: `${member} does not refute`, tone: "lost", why: silence},
      {...failed, mistake: true, why: `${node} calls ${member} failed, although ${member} lives.\n${silence}`},
    ];
  }

  // Finds the first log entry that a server has lost.
  function overwritten(old, step) {
    const had = logOf(old), has = logOf(step), first = (step.last ?? 0) - (step.terms?.length ?? 0) + 1;
    for (const [index, term] of had) if (index >= first && has.get(index) !== term) return {index, term};
    return null;
  }

  $("[type=range]").addEventListener("input", (event) => go(Number(event.target.value)));
  for (const button of document.querySelectorAll("#protocol [data-by]")) {
    button.addEventListener("click", () => go(at + Number(button.dataset.by)));
  }
  for (const choice of document.querySelectorAll("#protocol :is([type=search], fieldset)")) choice.addEventListener("input", choose);
  document.querySelector("#protocol").addEventListener("click", (event) => {
    const chosen = event.target.closest("[data-step]");
    if (chosen) go(Number(chosen.dataset.step));
  });
  document.querySelector("#protocol").addEventListener("keydown", (event) => {
    const by = {ArrowLeft: -1, ArrowRight: 1}[event.key];
    if (!by || event.altKey || event.metaKey || !event.target.matches("button")) return;  // the others use these keys themselves
    event.preventDefault();
    go(at + by);
  });
  addEventListener("resize", () => shown.length && draw());
  choose();
};
