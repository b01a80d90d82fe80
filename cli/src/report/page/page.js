// Renders the status page. Names and messages enter the document only as text nodes.

const REFRESH_MS = 2000;
const ROWS_MAX = 200;
/** @type {Record<string, string>} */
const VERDICTS = { healthy: "Healthy", unhealthy: "Not healthy", unknown: "Health unknown" };

/** The sections that the current refresh has filled. @type {Set<Element | null>} */
const filled = new Set();

/** @typedef {{name: string, labels: Record<string, string>, value: number}} Series */
/** @typedef {{time_s: number} & Record<string, number | null>} Sample */
/**
 * @typedef {{time: string, level: string, message: string, detail: string | null,
 *   hint: string | null}} LogEntry
 * @typedef {{title: string, message: string, detail: string | null, hint: string | null}} Problem
 * @typedef {{notes: string[], headings: string[], rows: (Node | string)[][], more?: number,
 *   hint?: string | null}} Panel
 * @typedef {{health: string, reason: string | null, facts: string[][], problems: Problem[],
 *   panels: Record<string, Panel>, is_stale: boolean, age_s: number | null,
 *   schemas: Panel | null, schemas_age_s: number | null}} StreamView
 * @typedef {{stream: string, role: string, version: string, history: Sample[],
 *   last_error: LogEntry | null, view: StreamView | null}} Page
 */

/** @param {string} tag @param {...(Node | string)} children @returns {HTMLElement} */
function element(tag, ...children) {
  const node = document.createElement(tag);
  node.append(...children);
  return node;
}

/**
 * @param {string} tag @param {Record<string, string | number>} attributes @param {string} text
 * @returns {SVGElement}
 */
function shape(tag, attributes, text = "") {
  const node = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) node.setAttribute(name, String(value));
  node.textContent = text;
  return node;
}

/**
 * Fills an element. Equal content stays in place, so that a selection of its text survives.
 * @param {string} id @param {...(Node | string)} children @returns {void}
 */
function show(id, ...children) {
  const node = document.getElementById(id);
  if (!node) return;
  filled.add(node.closest("section"));
  const next = element("div", ...children);
  if (next.innerHTML !== node.innerHTML) node.replaceChildren(...next.childNodes);
}

/** @param {string} text @returns {HTMLElement} */
const note = (text) => Object.assign(element("p", text), { className: "muted" });

/** @param {string} text @returns {HTMLElement} */
const warning = (text) => element("strong", text);

/** @param {number | undefined} value @returns {string} */
const number = (value) => value?.toLocaleString("en", { maximumFractionDigits: 1 }) ?? "–";

/** @param {string} text @returns {Series[]} */
function parseMetrics(text) {
  return [...text.matchAll(/^walbraid_(\w+)(?:\{(.*)\})? (\S+)$/gm)].map((line) => {
    const pairs = [...(line[2] ?? "").matchAll(/(\w+)="((?:[^"\\]|\\.)*)"/g)].map((pair) => [
      pair[1],
      pair[2].replace(/\\(.)/g, (_, escaped) => (escaped === "n" ? "\n" : escaped)),
    ]);
    return { name: line[1], labels: Object.fromEntries(pairs), value: Number(line[3]) };
  });
}

/**
 * Sums one metric by a label.
 * @param {Series[]} metrics @param {string} name @param {string} label
 * @returns {Map<string, number>}
 */
function sumBy(metrics, name, label) {
  /** @type {Map<string, number>} */
  const sums = new Map();
  for (const { labels, value } of metrics.filter((series) => series.name === name)) {
    sums.set(labels[label], (sums.get(labels[label]) ?? 0) + value);
  }
  return sums;
}

/** @param {string} id @param {Panel} panel @returns {void} */
function showPanel(id, { notes, headings, rows, more = 0, hint }) {
  const lines = [headings, ...rows.slice(0, ROWS_MAX)].map((cells, index) =>
    element("tr", ...cells.map((cell) => element(index === 0 ? "th" : "td", cell))));
  const omitted = more + Math.max(0, rows.length - ROWS_MAX);
  show(id,
    ...notes.map(note),
    rows.length ? element("table", ...lines) : "",
    omitted ? note(`${number(omitted)} more`) : "",
    hint ? Object.assign(element("p", `HINT: ${hint}`), { className: "hint" }) : "");
}

/**
 * @param {string} id @param {string[]} headings @param {(Node | string)[][]} rows
 * @param {string} empty @returns {void}
 */
function showTable(id, headings, rows, empty) {
  showPanel(id, { notes: rows.length ? [] : [empty], headings, rows });
}

/**
 * Plots a value over time. An unknown value is NaN, and leaves a gap.
 * @param {string} id @param {string} title @param {string} unit @param {number[][]} points
 * @returns {void}
 */
function showChart(id, title, unit, points) {
  if (points.length < 2) {
    show(`${id}-title`, title);
    return show(id, note("Collecting samples."));
  }
  const [start] = points[0];
  const [end, current] = points[points.length - 1];
  const highest = Math.max(2, ...points.map(([, value]) => value || 0));
  const step = 10 ** Math.floor(Math.log10(highest));
  const top = Math.ceil(highest / step) * step;
  const width = document.getElementById(id)?.clientWidth || 360;
  const x = (/** @type {number} */ share) => 44 + share * (width - 78);
  const y = (/** @type {number} */ share) => 140 - share * 130;
  const chart = shape("svg", { viewBox: `0 0 ${width} 165`, role: "img", "aria-label": title });
  for (const share of [0, 0.5, 1]) {
    const value = (top * share).toLocaleString("en", { notation: "compact" });
    const time = new Date((start + (end - start) * share) * 1000).toLocaleTimeString("en-GB");
    chart.append(
      shape("line", { x1: x(0), x2: x(1), y1: y(share), y2: y(share) }),
      shape("text", { x: x(0) - 8, y: y(share) + 4, "text-anchor": "end" }, value),
      shape("text", { x: x(share), y: 160, "text-anchor": "middle" }, time));
  }
  /** @type {number[][][]} */
  const lines = [[]];
  for (const [time, value] of points) {
    if (Number.isNaN(value)) lines.push([]);
    else lines[lines.length - 1].push([x((time - start) / (end - start)), y(value / top)]);
  }
  for (const line of lines.filter((line) => line.length)) {
    chart.append(shape("polyline", { points: line.join(" ") }));
  }
  const latest = Number.isNaN(current) ? "unknown" : `${number(current)} ${unit}`;
  show(`${id}-title`, `${title}: ${latest}`);
  show(id, chart);
}

/** @param {Sample[]} history @param {string} name @param {number} unit @returns {number[][]} */
const levels = (history, name, unit = 1) =>
  history.map((sample) => [sample.time_s, (sample[name] ?? Number.NaN) / unit]);

/** @param {number[][]} counts @returns {number[][]} */
const rates = (counts) => counts.slice(1).map(([time, count], index) =>
  [time, Math.max(0, count - counts[index][1]) / (time - counts[index][0])]);

/**
 * Plots the last part of the stream that this process runs. A metric is absent until it is used.
 * @param {Sample[]} history @param {string} role @returns {void}
 */
function showCharts(history, role) {
  const [count, lag, unit] = role.includes("consumer") ? ["applied", "lag_ms", "ms"]
    : role.includes("exporter") ? ["exported", "export_lag_ms", "ms"]
    : ["produced", "producer_lag_bytes", "bytes of WAL"];
  const read = (/** @type {string} */ name) =>
    levels(history, name).map(([time, value]) => [time, value || 0]);
  showChart("throughput", "Throughput", "transactions/s", rates(read(count)));
  showChart("lag", "Lag", unit, read(lag));
}

/** @param {Series[]} metrics @returns {void} */
function showLanes(metrics) {
  const columns = ["lag_milliseconds", "transactions_total", "workers"]
    .map((name) => sumBy(metrics, `consumer_${name}`, "lane"));
  const rows = [...sumBy(metrics, "consumer_running", "lane")]
    .sort(([left], [right]) => Number(left) - Number(right))
    .map(([lane, running]) => {
      const trouble = ["stopped", "retrying"]
        .find((name) => sumBy(metrics, `consumer_${name}`, "lane").get(lane));
      const state = running && !trouble ? "running" : warning(trouble ?? "not running");
      return [lane, state, ...columns.map((sums) => number(sums.get(lane)))];
    });
  const headings = ["Lane", "State", "Lag (ms)", "Transactions", "Workers"];
  showTable("lanes", headings, rows, "No lane is assigned to this process.");
}

/** @param {Series[]} metrics @returns {void} */
function showCopies(metrics) {
  const columns = ["rows", "bytes", "seconds_left"]
    .map((name) => sumBy(metrics, `consumer_copy_${name}`, "table"));
  const failures = sumBy(metrics, "consumer_copy_failures", "table");
  const tables = metrics
    .filter(({ name, value }) => name === "consumer_copy_state" && value)
    .map(({ labels }) => labels);
  const ready = tables.filter(({ state }) => state === "ready");
  const copied = ready.reduce((sum, { table }) => sum + (columns[0].get(table) ?? 0), 0);
  const rows = tables
    .filter(({ state }) => state !== "ready")
    .sort((a, b) => a.state.localeCompare(b.state) || a.table.localeCompare(b.table))
    .map(({ table, state }) => {
      const shown = failures.get(table) ? warning(`${state}, failing`) : state;
      return [table, shown, ...columns.map((sums) => number(sums.get(table)))];
    });
  const headings = ["Table", "State", "Rows", "Bytes", "Seconds left"];
  const summary = tables.length
    ? `${ready.length} of ${tables.length} copies finished; their rows: ${number(copied)}`
    : "This process is not copying a table.";
  showPanel("copies", { notes: [summary], headings, rows });
}

/** @param {Series[]} metrics @returns {void} */
function showConflicts(metrics) {
  const rows = [...sumBy(metrics, "consumer_conflicts_total", "type")]
    .filter(([, count]) => count > 0)
    .map(([type, count]) => [type, number(count)]);
  showTable("conflicts", ["Type", "Count"], rows.sort(), "None since the process started.");
}

/** @param {Series[]} metrics @returns {void} */
function showExport(metrics) {
  const read = (/** @type {string} */ name) =>
    metrics.find((series) => series.name === `export_${name}`)?.value;
  const marked = read("tables_marked");
  const row = [
    read("active") ? "running" : warning(read("stopped") ? "stopped" : "retrying or on standby"),
    ...["events_total", "existing_rows_total", "tables_pending"].map((name) => number(read(name))),
    marked ? warning(number(marked)) : number(marked),
  ];
  const headings = ["State", "Events", "Existing rows", "Tables to copy", "Marked tables"];
  showTable("export", headings, [row], "");
}

/** @param {LogEntry | null} entry @returns {void} */
function showError(entry) {
  if (!entry) return show("error", note("None since the process started."));
  const heading = warning(`${entry.level} at ${entry.time}`);
  const notes = [entry.detail, entry.hint].map((text) => note(text ?? ""));
  show("error", heading, element("p", entry.message), ...notes);
}

/** @param {Page} page @param {Series[]} metrics @returns {void} */
function showProcess(page, metrics) {
  const producer = metrics.find(({ name, value }) => name === "producer_state" && value);
  const marked = Math.max(0, ...sumBy(metrics, "consumer_tables_out_of_sync", "lane").values());
  const facts = [
    `${page.role}, version ${page.version}`,
    producer && `producer state: ${producer.labels.state}`,
    marked && `tables out of sync: ${marked}`,
  ];
  document.title = `walbraid: ${page.stream}`;
  show("process", facts.filter(Boolean).join(" · "));
  showCharts(page.history, page.role);
  if (page.role.includes("consumer")) {
    showLanes(metrics);
    showCopies(metrics);
    showConflicts(metrics);
  }
  if (page.role.includes("exporter")) showExport(metrics);
  showError(page.last_error);
  const command = element("code", "walbraid status --listen");
  show("footer", "This page covers one process. ", command, " covers the whole stream.");
}

/** @param {string} stream @param {string} health @param {string | null} reason @returns {void} */
function showVerdict(stream, health, reason) {
  document.title = `${VERDICTS[health]} · walbraid: ${stream}`;
  document.getElementById("verdict")?.setAttribute("data-health", health);
  show("health", reason ? `${VERDICTS[health]}: ${reason}` : VERDICTS[health]);
}

/** @param {Problem} problem @returns {HTMLElement} */
function describeProblem({ title, message, detail, hint }) {
  return element("div",
    element("p", warning(title), message && `: ${message}`),
    detail ? note(`DETAIL: ${detail}`) : "",
    hint ? element("p", `HINT: ${hint}`) : "");
}

/** @param {Page} page @param {StreamView} view @returns {void} */
function showStream({ stream, version, history }, view) {
  const age = view.age_s === null ? "" : `, read ${view.age_s} s ago`;
  show("process", `The whole stream${age} · version ${version}`);
  showVerdict(stream, view.health, view.reason);
  const facts = view.facts.map(([label, value]) => element("div", note(label), element("b", value)));
  show("facts", ...facts);
  if (view.problems.length) show("problems", ...view.problems.map(describeProblem));
  for (const [id, panel] of Object.entries(view.panels)) showPanel(id, panel);
  if (view.facts.length) {
    showChart("retained", "Retained WAL", "MiB", levels(history, "retained_bytes", 2 ** 20));
  }
  if (!view.panels.lanes) return;
  showChart("throughput", "Throughput", "transactions/s", rates(levels(history, "applied")));
  showChart("lag", "Lag", "ms", levels(history, "lag_ms"));
  const compared = view.schemas_age_s === null ? "" : `, ${number(view.schemas_age_s)} s ago`;
  show("schemas-title", `Schema differences${compared}`);
  if (view.schemas) showPanel("schemas", view.schemas);
  else show("schemas", note("Comparing the schemas."));
}

/** @param {string} path @returns {Promise<string>} */
async function load(path) {
  const response = await fetch(path, { cache: "no-store", signal: AbortSignal.timeout(10000) });
  if (!response.ok) throw new Error(`HTTP ${response.status}`);
  return response.text();
}

/** @param {Page | null} previous The last page that was loaded. @returns {Promise<void>} */
async function refresh(previous) {
  const main = document.querySelector("main");
  let latest = previous;
  try {
    /** @type {Page} */
    const page = JSON.parse(await load("page.json"));
    const metrics = page.view ? [] : parseMetrics(await load("metrics"));
    latest = page;
    filled.clear();
    show("stream", page.stream);
    if (page.view) showStream(page, page.view);
    else showProcess(page, metrics);
    for (const section of document.querySelectorAll("section")) {
      section.hidden = !filled.has(section);
    }
    main?.classList.toggle("stale", page.view?.is_stale ?? false);
    show("connection");
  } catch (error) {
    show("connection", `The process does not respond (${error}). The values below are stale.`);
    if (latest?.view) {
      show("process");
      showVerdict(latest.stream, "unknown", "walbraid status does not respond");
    }
    main?.classList.add("stale");
  }
  setTimeout(() => refresh(latest), REFRESH_MS);
}

refresh(null);
