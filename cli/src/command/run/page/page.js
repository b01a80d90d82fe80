// Renders the status page. Names and messages enter the document only as text nodes.

const REFRESH_MS = 2000;
const ROWS_MAX = 200;

/** @typedef {{name: string, labels: Record<string, string>, value: number}} Series */
/** @typedef {{time_s: number} & Record<string, number | null>} Sample */
/**
 * @typedef {{time: string, level: string, message: string, detail: string | null,
 *   hint: string | null}} LogEntry
 * @typedef {{stream: string, role: string, version: string, history: Sample[],
 *   last_error: LogEntry | null}} Page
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

/** @param {string} id @param {...(Node | string)} children @returns {void} */
const show = (id, ...children) => document.getElementById(id)?.replaceChildren(...children);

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

/**
 * @param {string} id @param {string[]} headings @param {(Node | string)[][]} rows
 * @param {string} empty @returns {void}
 */
function showTable(id, headings, rows, empty) {
  if (rows.length === 0) return show(id, note(empty));
  const lines = [headings, ...rows.slice(0, ROWS_MAX)].map((cells, index) =>
    element("tr", ...cells.map((cell) => element(index === 0 ? "th" : "td", cell))));
  const more = rows.length > ROWS_MAX ? note(`${rows.length - ROWS_MAX} more`) : "";
  show(id, element("table", ...lines), more);
}

/**
 * @param {string} id @param {string} title @param {string} unit @param {number[][]} points
 * @returns {void}
 */
function showChart(id, title, unit, points) {
  if (points.length < 2) return show(id, note("Collecting samples."));
  const [start] = points[0];
  const [end, current] = points[points.length - 1];
  const highest = Math.max(2, ...points.map(([, value]) => value));
  const step = 10 ** Math.floor(Math.log10(highest));
  const top = Math.ceil(highest / step) * step;
  const x = (/** @type {number} */ share) => 56 + share * 470;
  const y = (/** @type {number} */ share) => 140 - share * 130;
  const chart = shape("svg", { viewBox: "0 0 560 165", role: "img", "aria-label": title });
  for (const share of [0, 0.5, 1]) {
    const value = (top * share).toLocaleString("en", { notation: "compact" });
    const time = new Date((start + (end - start) * share) * 1000).toLocaleTimeString("en-GB");
    chart.append(
      shape("line", { x1: x(0), x2: x(1), y1: y(share), y2: y(share) }),
      shape("text", { x: x(0) - 8, y: y(share) + 4, "text-anchor": "end" }, value),
      shape("text", { x: x(share), y: 160, "text-anchor": "middle" }, time));
  }
  const line = points.map(([time, value]) => [x((time - start) / (end - start)), y(value / top)]);
  chart.append(shape("polyline", { points: line.join(" ") }));
  show(`${id}-title`, `${title}: ${number(current)} ${unit}`);
  show(id, chart);
}

/**
 * Plots the last part of the stream that this process runs.
 * @param {Sample[]} history @param {string} role @returns {void}
 */
function showCharts(history, role) {
  const [count, lag, unit] = role.includes("consumer") ? ["applied", "lag_ms", "ms"]
    : role.includes("exporter") ? ["exported", "export_lag_ms", "ms"]
    : ["produced", "producer_lag_bytes", "bytes of WAL"];
  const rates = history.slice(1).map((sample, index) => {
    const previous = history[index];
    const added = Math.max(0, (sample[count] ?? 0) - (previous[count] ?? 0));
    return [sample.time_s, added / (sample.time_s - previous.time_s)];
  });
  showChart("throughput", "Throughput", "transactions/s", rates);
  const lags = history.map((sample) => [sample.time_s, sample[lag] ?? 0]);
  showChart("lag", "Lag", unit, lags);
}

/** @param {Series[]} metrics @returns {void} */
function showLanes(metrics) {
  const columns = ["lag_milliseconds", "transactions_total", "workers"]
    .map((name) => sumBy(metrics, `consumer_${name}`, "lane"));
  const rows = [...sumBy(metrics, "consumer_running", "lane")]
    .sort(([left], [right]) => Number(left) - Number(right))
    .map(([lane, running]) => {
      const state = running ? "running" : warning("stopped or on standby");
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
  const rows = metrics
    .filter(({ name, value }) => name === "consumer_copy_state" && value)
    .map(({ labels }) => labels)
    .sort((a, b) => a.state.localeCompare(b.state) || a.table.localeCompare(b.table))
    .map(({ table, state }) => {
      const shown = failures.get(table) ? warning(`${state}, failing`) : state;
      return [table, shown, ...columns.map((sums) => number(sums.get(table)))];
    });
  const headings = ["Table", "State", "Rows", "Bytes", "Seconds left"];
  showTable("copies", headings, rows, "This process is not copying a table.");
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
    read("active") ? "running" : warning("retrying or on standby"),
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

/** @param {string} path @returns {Promise<string>} */
async function load(path) {
  const response = await fetch(path, { cache: "no-store", signal: AbortSignal.timeout(10000) });
  if (!response.ok) throw new Error(`HTTP ${response.status}`);
  return response.text();
}

/** @returns {Promise<void>} */
async function refresh() {
  try {
    /** @type {Page} */
    const page = JSON.parse(await load("page.json"));
    const metrics = parseMetrics(await load("metrics"));
    const producer = metrics.find(({ name, value }) => name === "producer_state" && value);
    const marked = Math.max(0, ...sumBy(metrics, "consumer_tables_out_of_sync", "lane").values());
    const facts = [
      `${page.role}, version ${page.version}`,
      producer && `producer state: ${producer.labels.state}`,
      marked && `tables out of sync: ${marked}`,
    ];
    document.title = `walbraid: ${page.stream}`;
    for (const part of ["consumer", "exporter"]) {
      for (const section of document.querySelectorAll(`.${part}`)) {
        section.toggleAttribute("hidden", !page.role.includes(part));
      }
    }
    show("stream", page.stream);
    show("process", facts.filter(Boolean).join(" · "));
    showCharts(page.history, page.role);
    showLanes(metrics);
    showCopies(metrics);
    showConflicts(metrics);
    showExport(metrics);
    showError(page.last_error);
    show("connection");
  } catch (error) {
    show("connection", `The process does not respond (${error}). The values below are stale.`);
  }
  setTimeout(refresh, REFRESH_MS);
}

refresh();
