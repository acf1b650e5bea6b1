// How available the cluster was and how fast it answered, window by window, with what happened meanwhile.

import { byId, count, faultIn, percent, several, sum, took, watch } from './ask.js';
import { GUTTER, byFactors, clock, fill, make, timeline } from './draw.js';

/** Places in a tally, as the table of availability has it. Zeros at its end are left out there. */
const [DONE, FAILED, LOST, THROTTLED, REPEATED] = [0, 1, 2, 3, 4];
const part = (tally, place) => tally[place] ?? 0;
const asked = (tally) => part(tally, DONE) + part(tally, FAILED);

const WAYS = ['reads', 'writes'];
const failedHeight = byFactors(1e-5, 1);
const FAILED_TICKS = [[1, '100 %'], [failedHeight(0.01), '1 %']];
const LATENCY_TICKS = [[1e2, '0.1 ms'], [1e3, '1 ms'], [1e4, '10 ms'], [1e5, '100 ms'], [1e6, '1 s']];
/** What is drawn for latencies beyond the last bound that is told, in microseconds. */
const SLOWER_US = 3e6;
/** Events that are listed. */
const EVENTS_MAX = 8;

const chosen = (name) => document.querySelector(`input[name=${name}]:checked`).value;
/** What was told last, the window that somebody has marked, and what moves the mark. */
const seen = { told: null, window: null, move: null };

/** The windows as applications felt them, or canaries. */
function felt() {
  const who = chosen('who');
  return seen.told.windows.map((window) => ({ began: window.began_s, ...window[who] }));
}

export function drawAvailability() {
  if (seen.told === null) return;
  const { from_s: from, until_s: until, window_s: step, events } = seen.told;
  const windows = felt();
  const told = windows.filter((window) => WAYS.some((way) => window[way].length > 0));
  fill(byId('shares'), figures(told));
  const spans = events.map((event) => ({ from: event.from_s, until: event.until_s ?? until, kind: event.kind }));
  seen.move = timeline(byId('timeline'), {
    from, until, step, spans, gaps: gaps(told.map(({ began }) => began), from, until, step), lanes: lanes(windows),
  });
  fill(byId('events'), events.toReversed().slice(0, EVENTS_MAX).map(eventLine));
  const marked = windows.find(({ began }) => began === seen.window);
  if (marked) mark(marked);
  else describe(windows.at(-1));
}

function figures(windows) {
  const all = (place) => sum(windows.flatMap((window) => WAYS.map((way) => part(window[way], place))));
  const figure = (name, value, isBad, title) =>
    make('div', { class: isBad && 'is-bad', title }, make('dt', {}, name), make('dd', {}, value));
  const total = (place) => (windows.length > 0 ? count(all(place)) : '–');
  const requests = all(DONE) + all(FAILED);
  const repeated = requests > 0 ? `${((all(REPEATED) / requests) * 100).toFixed(2)} %` : '–';
  const [reads, writes] = WAYS.map((way) => meanShare(windows, way));
  return [
    figure('Reads', percent(reads), reads < 0.999, 'Read success rate'),
    figure('Writes', percent(writes), writes < 0.999, 'Write success rate'),
    figure('Failed', total(LOST), all(LOST) > 0, 'Failed after all SDK retries'),
    figure('Throttled', total(THROTTLED), false, 'Rejected for exceeding a throughput limit'),
    figure('Retried', repeated, false, 'Retried by an SDK'),
  ];
}

/** Over the windows that had requests, as `evenkeel availability` has it. */
function meanShare(windows, way) {
  const tallies = windows.map((window) => window[way]).filter((tally) => asked(tally) > 0);
  return tallies.length > 0 ? sum(tallies.map((tally) => part(tally, DONE) / asked(tally))) / tallies.length : undefined;
}

function lanes(windows) {
  const failed = (way) => windows.filter((window) => part(window[way], FAILED) > 0)
    .map((window) => [window.began, failedHeight(part(window[way], FAILED) / asked(window[way]))]);
  const throttled = windows.flatMap((window) => {
    const refused = sum(WAYS.map((way) => part(window[way], THROTTLED)));
    return refused > 0 ? [[window.began, refused / (refused + sum(WAYS.map((way) => asked(window[way]))))]] : [];
  });
  return [
    { name: 'Failed reads', height: 34, ticks: FAILED_TICKS, bars: failed('reads') },
    { name: 'Failed writes', height: 34, ticks: FAILED_TICKS, bars: failed('writes') },
    ...(throttled.length > 0 ? [{ name: 'Throttled', height: 20, ticks: [[1, '100 %']], bars: throttled }] : []),
    latencyLane('Read latency', windows.map((window) => [window.began, window.reads_us])),
    latencyLane('Write latency', windows.map((window) => [window.began, window.writes_us])),
  ];
}

function latencyLane(name, windows) {
  const bounds = windows.flatMap(([, within]) => within ?? []).map((bound) => bound ?? SLOWER_US);
  // The powers of ten around them, two at least.
  const least = 10 ** Math.floor(Math.log10(Math.min(...bounds, 1e4)));
  const most = 10 ** Math.ceil(Math.log10(Math.max(...bounds, 1e3)));
  const height = byFactors(least, most);
  const ticks = LATENCY_TICKS.filter(([bound]) => bound > least && bound <= most);
  const line = (rank) => windows.map(([began, within]) => [began, within ? height(within[rank] ?? SLOWER_US) : null]);
  return {
    name, height: 78, names: ['p50', 'p99', 'p99.9'], lines: [0, 1, 2].map(line),
    ticks: ticks.map(([bound, text]) => [height(bound), text]),
  };
}

/** Stretches in which nobody has told a window. */
function gaps(told, from, until, step) {
  const edges = [from, ...told.flatMap((began) => [began, began + step]), until];
  return edges.flatMap((edge, at) => (at % 2 === 0 && edges[at + 1] > edge ? [[edge, edges[at + 1]]] : []));
}

/** The time of day, after the day if that is another one. */
function moment(second) {
  const days = (Date.now() / 1000 - second) / 86400;
  const named = days < 6 ? { weekday: 'short' } : { day: 'numeric', month: 'short' };
  return `${days > 1 ? `${new Date(second * 1000).toLocaleDateString('en', named)} ` : ''}${clock(second)}`;
}

function eventLine({ from_s: from, until_s: until, kind, text }) {
  const end = () => (until - from < 86400 ? clock(until) : moment(until));
  const when = `${moment(from)} ${until === null ? 'until now' : `to ${end()}`}`;
  return make('li', { class: `is-${kind}` }, make('span', { class: 'when' }, when), ` ${text}`);
}

/** What belongs to the state of the cluster: it has just happened, or goes on. */
function showAlarms(events) {
  const hourAgo = Date.now() / 1000 - 3600;
  const late = events.filter((event) => event.until_s === null || event.until_s > hourAgo);
  const list = make('ul', { class: 'events' }, late.toReversed().slice(0, EVENTS_MAX).map(eventLine));
  fill(byId('alarms'), late.length > 0 && [make('h3', {}, 'In the last hour'), list]);
}

function mark(window) {
  if (!window) return;
  seen.window = window.began;
  seen.move(window.began + seen.told.window_s / 2);
  describe(window);
}

/** Says what one window was like. */
function describe(window) {
  if (!window) return;
  const told = WAYS.map((way) => {
    const [tally, within] = [window[way], window[`${way}_us`]];
    if (asked(tally) === 0) return `no ${way}`;
    const lost = part(tally, LOST) > 0 ? `, ${count(part(tally, LOST))} failed` : '';
    const latency = within ? `, 99 % within ${within[1] === null ? 'more than 1.6 s' : took(within[1] * 1000)}` : '';
    return `${percent(part(tally, DONE) / asked(tally))} of ${several(asked(tally), way.slice(0, -1))}${lost}${latency}`;
  });
  byId('moment').textContent = `${moment(window.began)} to ${clock(window.began + seen.told.window_s)}: ${told.join('; ')}`;
}

const panel = byId('availability');
const look = watch(() => `/data/availability?hours=${chosen('hours')}`, 60, (told) => {
  faultIn(panel);
  seen.told = told;
  showAlarms(told.events);
  drawAvailability();
}, (message) => faultIn(panel, `The current figures are unknown: ${message}`));
byId('hours').addEventListener('change', look);
byId('who').addEventListener('change', drawAvailability);

const line = byId('timeline');
line.addEventListener('pointermove', (event) => {
  if (seen.told === null) return;
  const { from_s: from, until_s: until } = seen.told;
  const place = line.getBoundingClientRect();
  const second = from + ((event.clientX - place.left) / (place.width - GUTTER)) * (until - from);
  mark(felt().findLast(({ began }) => began <= second));
});
line.addEventListener('keydown', (event) => {
  const steps = { ArrowLeft: -1, ArrowRight: 1, PageUp: -12, PageDown: 12 }[event.key];
  if (!steps || seen.told === null) return;
  event.preventDefault();
  const windows = felt();
  const at = windows.findIndex(({ began }) => began === seen.window);
  mark(windows[Math.min(windows.length - 1, Math.max(0, (at < 0 ? windows.length : at) + steps))]);
});
