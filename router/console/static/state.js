// How the cluster is, in one sentence; then its nodes, by zone.

import { NO_CONSOLE, byId, count, duration, groups, nodeLabel, nodeNames, several, size, span, watch } from './ask.js';
import { sparkline } from './chart.js';
import { fill, make, prose } from './draw.js';
import { clusterJobs, showJobs } from './jobs.js';
import { showRegions } from './regions.js';

/** The lag at which a replica counts as out of sync. */
export const LAG_BAD_MS = 5000;
/** Running nodes shown per zone by default: those with the most lag, then the highest usage. */
const SHOWN_MAX = 4;
/** A resource is highlighted from this utilisation. */
const FULL = 0.9;
const SIGNS = { never: '✓', soon: '!', now: '✕', asking: '…' };
/** How long the state may take, in seconds: the cluster is given five, and other questions may come before. */
const TOLD_WITHIN = 20;
/** After so many seconds what was told last says nothing of now. */
const OLD_AFTER = 10;
const LIVES = {
  joining: '○ joining', up: '● up', suspect: '? suspect', down: '✕ down',
  draining: '◐ draining', drained: '◌ drained', gone: '✕ gone',
};
let toldAt = 0;
/** The nodes to draw, and their live figures. */
let tiles = [];
let live = { nodes: {}, cpu: {}, replica_lag_ms: {}, errors: {} };

function say(urgency, says, todo) {
  const verdict = byId('verdict');
  byId('state').dataset.urgency = urgency;
  byId('sign').textContent = SIGNS[urgency];
  // Only a change is read out.
  if (verdict.textContent !== says) verdict.textContent = says;
  document.title = urgency === 'never' ? 'Evenkeel' : `${SIGNS[urgency]} ${says}`;
  fill(byId('todo'), todo.map((text) => make('li', {}, prose(text[0].toUpperCase() + text.slice(1)))));
}

function showState(told) {
  toldAt = Date.now();
  for (const { node, name } of told.nodes) nodeNames.set(node, name);
  say(told.verdict.urgency, told.verdict.says, told.verdict.todo);
  byId('nodes').classList.remove('is-stale');
  byId('clock').textContent = new Date().toLocaleTimeString('en-GB');
  tiles = told.nodes.map((node) => describe(node, told));
  drawNodes();
  showJobs('cluster', clusterJobs(told));
  showRegions(told.global_tables);
  fill(byId('facts'),
    fact('Partitions', copies(told.partitions)),
    told.stand_ins > 0 && fact('Log replicas', `substituting for lost replicas of ${several(told.stand_ins, 'partition')}`));
}

/** Updates the nodes' CPU, memory, disk and lag. */
export function showUsage(response) {
  live = response;
  drawNodes();
}

function drawNodes() {
  const zones = [...groups(tiles, (tile) => tile.zone)].sort(([one], [other]) => one.localeCompare(other));
  const lag = ({ node }) => live.replica_lag_ms[node] ?? 0;
  const usage = (tile) => Math.max(0, ...resources(tile).map(({ peak }) => peak));
  const zone = ([name, members]) => {
    const up = members.filter(({ life }) => life === 'up').sort((one, other) => lag(other) - lag(one) || usage(other) - usage(one));
    const rest = new Set(byId('all-nodes').checked ? [] : up.slice(SHOWN_MAX));
    return make('div', { class: 'zone' }, make('h3', {}, `Zone ${name || 'unknown'}`),
      make('ul', {}, members.filter((tile) => !rest.has(tile)).map(nodeTile)),
      rest.size > 0 && make('p', { class: 'rest' }, `● ${several(rest.size, 'more node')} up`));
  };
  byId('all-nodes').parentElement.hidden = zones.every(([, members]) => members.length <= SHOWN_MAX);
  fill(byId('zones'), zones.map(zone));
}

/** A node's gauges. Without samples, as from an earlier release, only the disk is known. */
function resources({ node, disk }) {
  const usage = live.nodes[node];
  const [used, free] = usage ? [usage.used_bytes, usage.free_bytes] : disk ?? [];
  const percent = (share) => `${Math.round(share * 100)} %`;
  const limit = usage?.memory_bytes_max;
  return [
    usage && { name: 'CPU', value: percent(usage.cpu), note: `top core ${percent(usage.cpu_max)}`, peak: usage.cpu_max, history: live.cpu[node] },
    usage && { name: 'Memory', value: size(usage.memory_bytes), note: limit && `of ${size(limit)}`, peak: usage.memory_bytes / (limit ?? Infinity) },
    used !== undefined && { name: 'Disk', value: size(used), note: `${size(free)} free`, peak: used / Math.max(1, used + free) },
  ].filter(Boolean);
}

function nodeTile(tile) {
  const { node, address, life, word, notes } = tile;
  const gauge = ({ name, value, note, peak, history }) => make('div', { 'data-name': name, class: peak >= FULL && 'is-bad' },
    make('dt', {}, name), make('dd', {}, value),
    make('dd', { class: 'note' }, history ? sparkline(history) : make('span', { class: 'room', '--part': peak }), note));
  const [lag, error] = [live.replica_lag_ms[node], life === 'up' && !live.nodes[node] && live.errors[node]];
  return make('li', { class: `node is-${life}` },
    make('p', { class: 'life' }, make('b', {}, node === null ? tile.empty ?? 'Seed' : `Node ${nodeLabel(node)}`), make('small', {}, address), make('span', {}, word)),
    [...notes, error && `no live data: ${error}`].filter(Boolean).map((text) => make('p', { class: 'more' }, text)),
    lag > 0 && make('p', { class: `more${lag >= LAG_BAD_MS ? ' warning' : ''}` }, `replica lag ${duration(lag)}`),
    make('dl', { class: 'gauges' }, resources(tile).map(gauge)));
}

byId('all-nodes').addEventListener('change', drawNodes);

function fact(name, told) {
  return make('div', {}, make('dt', {}, name), make('dd', {}, told));
}

function copies({ none, one, two, three }) {
  const numbers = [[three, 'three replicas'], [two, 'two replicas'], [one, 'one replica'], [none, 'no replica']];
  return numbers.filter(([number]) => number > 0).map(([number, words]) => `${count(number)} with ${words}`).join(', ');
}

function describe(node, { copies_wanted: wanted, replace_after_ms: patience }) {
  const life = node.life === 'draining' && node.copies === 0 ? 'drained' : node.life;
  const since = node.life === 'suspect' ? node.silent_ms : node.life_ms;
  const word = LIVES[life] + (life === 'up' || since === null ? '' : ` ${span(since)}`);
  const left = patience - node.life_ms;
  const copied = node.awaited ? `once ${node.awaited}` : left > 0 && `in ${span(left)}`;
  const notes = [
    `${several(node.copies, 'replica')}, leads ${count(node.leads)}`,
    life === 'down' && node.copies > 0 && wanted > 1 && copied && `rebuilt elsewhere ${copied}`,
  ];
  // Both sizes are 0 until the node has reported them.
  const hasDisk = !['down', 'gone'].includes(life) && node.used_bytes + node.free_bytes > 0;
  const disk = hasDisk ? [node.used_bytes, node.free_bytes] : null;
  const host = node.host.includes(":") ? `[${node.host}]` : node.host;
  return { node: node.node, zone: node.zone, address: `${host}:${node.port}`, life, word, notes, disk };
}

/** Without a leader: which nodes respond when they are contacted directly. */
function showOutage({ summary, steps, nodes }) {
  say('now', `${summary[0].toUpperCase()}${summary.slice(1)}.`, steps);
  byId('nodes').classList.remove('is-stale');
  byId('clock').textContent = new Date().toLocaleTimeString('en-GB');
  for (const { node, name } of nodes) if (name) nodeNames.set(node, name);
  tiles = nodes.map(({ node, zone, address, catalogue, reachable, error, empty_node: empty }) => ({
    node, zone, address, empty, life: reachable ? 'up' : 'down', word: reachable ? '● responds' : empty ? '○ empty' : '✕ unreachable',
    notes: [catalogue && 'catalogue replica', error],
  }));
  drawNodes();
  fill(byId('facts'));
}

watch(() => '/data/cluster', 2, showState, (message, response) => {
  showJobs('cluster', null);
  byId('regions').classList.add('is-stale');
  if (response?.outage) return showOutage(response.outage);
  byId('nodes').classList.add('is-stale');
  if (message === NO_CONSOLE) {
    say('now', NO_CONSOLE, ['Restart `evenkeel console`. Until then the cluster status is unknown']);
  } else {
    const start = 'Start the stopped nodes. `evenkeel doctor` checks their machines';
    say('now', 'The cluster is unreachable.', [start, message]);
  }
}, TOLD_WITHIN);
// Nobody who looks at a phone at night is to read what was true in the evening.
document.addEventListener('visibilitychange', () => {
  if (!document.hidden && Date.now() - toldAt > OLD_AFTER * 1000) say('asking', 'Loading cluster status', []);
});

// The page does without them.
watch(() => '/data/versions', 60, (nodes) => {
  const programs = [...groups(nodes.filter((node) => node.program), (node) => node.program)];
  const where = ([program, of]) => (programs.length === 1 ? program : `${program} on ${of.map(({ node }) => node).join(', ')}`);
  byId('programs').textContent = programs.map(where).join('; ');
}, () => {});
