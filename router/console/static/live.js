// The last minutes: requests, errors, latency and lag, and the routers that report them.

import { byId, duration, faultIn, rate, span, sum, watch } from './ask.js';
import { AXIS, chart } from './chart.js';
import { fill, make, table } from './draw.js';
import { LAG_BAD_MS, showUsage } from './state.js';

const latency = (microseconds) => duration(microseconds / 1000);
const lag = (id, title, missing) => ({
  id, title, missing, format: duration, floor: 2000, lines: [[`${id}_lag_ms`, '', 'blue']], isBad: ([ms]) => ms >= LAG_BAD_MS,
});
/** Each line is a series, its label and its colour. The headline is the first line, or the total of a chart of rates. */
const CHARTS = [
  {
    id: 'requests', title: 'Requests per second', format: rate, floor: 2,
    lines: [['reads', 'reads', 'blue'], ['writes', 'writes', 'green'], ['internal', 'canary', 'unknown']],
  },
  {
    id: 'errors', title: 'Errors per second', format: rate, floor: 2, isBad: ([failed]) => failed > 0,
    lines: [['failed', 'failed', 'red'], ['throttled', 'throttled', 'pink'], ['rejected', 'client errors', 'unknown']],
  },
  { id: 'latency', title: 'Latency, p99', format: latency, floor: 1000, lines: [['p99_us', 'p99', 'orange'], ['p50_us', 'p50', 'blue']] },
  lag('replica', 'Replica lag', 'no leaders'), lag('index', 'Index lag'), lag('archive', 'Archive lag', 'not archiving'),
];
const [panel, charts] = [byId('live'), byId('charts')];
/** The last response, and the index of the point under the pointer. */
let [live, cursor] = [null, null];
const lastIndex = () => live.series.reads.length - 1;

fill(charts, CHARTS.map(({ id, title, lines }) => make('div', { id: `chart-${id}`, class: `chart${lines.length > 1 ? '' : ' is-small'}` },
  make('h3', {}, title), make('b', { class: 'value' }, '–'), lines.length > 1 && make('p', { class: 'legend' }),
  make('div', { class: 'plot', pointermove: point, pointerleave: () => select(null) }))));

export function drawLive() {
  if (live === null) return;
  const at = Math.min(cursor ?? Infinity, lastIndex());
  const minutes = Math.round(((lastIndex() + 1) * live.step_ms) / 60000);
  const time = new Date(live.receivedAt - (lastIndex() - at) * live.step_ms).toLocaleTimeString('en-GB');
  byId('live-time').textContent = cursor === null ? '' : `at ${time}`;
  const hasNodes = live.series.index_lag_ms[at] !== null;
  for (const { id, format, floor, lines, isBad, missing } of CHARTS) {
    const part = (name) => byId(`chart-${id}`).querySelector(name);
    const values = lines.map(([name]) => live.series[name][at]);
    const isMissing = values[0] === null;
    part('.value').textContent = isMissing ? (hasNodes && missing) || 'no data' : format(format === rate ? sum(values) : values[0]);
    part('.value').classList.toggle('is-bad', isBad?.(values) ?? false);
    part('.value').classList.toggle('quiet', isMissing);
    const entry = ([, label, colour], index) =>
      make('span', { '--place': `var(--${colour})` }, `${label} `, make('b', {}, isMissing ? '–' : format(values[index])));
    if (lines.length > 1) fill(part('.legend'), lines.map(entry));
    const drawn = lines.map(([name, , colour]) => ({ values: live.series[name], colour }));
    chart(part('.plot'), { lines: drawn, floor, format, minutes, cursor: cursor === null ? null : at });
  }
}

function select(index) {
  if (live === null) return;
  cursor = index === null || index >= lastIndex() ? null : Math.max(0, index);
  drawLive();
}

function point(event) {
  const { left, width } = event.currentTarget.getBoundingClientRect();
  if (live !== null) select(Math.round(((event.clientX - left) / (width - AXIS.right)) * lastIndex()));
}

charts.addEventListener('blur', () => select(null));
charts.addEventListener('keydown', (event) => {
  const step = { ArrowLeft: -1, ArrowRight: 1, End: Infinity }[event.key];
  if (!step || live === null) return;
  event.preventDefault();
  select((cursor ?? lastIndex()) + step);
});

function routerRow({ name, silent_ms: silent, requests, failed, p99_us: p99 }) {
  if (silent !== null) return { head: [name, make('span', { class: 'warning' }, ` no data for ${span(silent)}`)], cells: [[], [], []] };
  return { head: name, cells: [[rate(requests)], [rate(failed), failed > 0], [p99 && latency(p99)]] };
}

/** Why the charts lack current data, if they do. */
function gap({ nodes, routers, errors }) {
  if (routers.some((router) => router.silent_ms === null)) return undefined;
  if (Object.keys(nodes).length > 0) return 'No router is reporting, so only the requests of native clients are shown.';
  const [failure] = Object.entries(errors);
  return failure ? `No node is reporting. Node ${failure.join(': ')}` : 'Waiting for the first samples from the nodes.';
}

/** Drops the whole minutes before the first sample, so that a new cluster's charts are not mostly empty. */
function trimmed(response) {
  const { series, cpu, step_ms: step } = response;
  const first = series.reads.findIndex((reads, at) => reads !== null || series.index_lag_ms[at] !== null);
  const dropped = Math.max(0, first - (first % Math.round(60000 / step)));
  const cut = (lines) => Object.fromEntries(Object.entries(lines).map(([name, values]) => [name, values.slice(dropped)]));
  return { ...response, series: cut(series), cpu: cut(cpu) };
}

const refresh = watch(() => `/data/live?minutes=${document.querySelector('[name=minutes]:checked').value}`, 1, (response) => {
  live = { ...trimmed(response), receivedAt: Date.now() };
  faultIn(panel, gap(live), false);
  faultIn(byId('routers'));
  drawLive();
  showUsage(live);
  fill(byId('routers').querySelector('.body'), table(['Router', 'Requests/s', 'Failed/s', 'p99'], live.routers.map(routerRow)));
}, (message) => [panel, byId('routers')].forEach((stale) => faultIn(stale, message)), 10);
byId('minutes').addEventListener('change', refresh);
