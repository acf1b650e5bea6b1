// How the cluster is, in one sentence; then its nodes, by zone.

import { NO_CONSOLE, byId, count, groups, several, size, span, sum, watch } from './ask.js';
import { fill, make, prose } from './draw.js';

/** Clusters of more nodes show only those by themselves that are not simply up. */
const SHOWN_MAX = 24;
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
  say(told.verdict.urgency, told.verdict.says, told.verdict.todo);
  byId('state').classList.remove('is-stale');
  byId('clock').textContent = new Date().toLocaleTimeString('en-GB');
  const zone = ([name, nodes]) => {
    const shown = told.nodes.length > SHOWN_MAX ? nodes.filter(({ life }) => life !== 'up') : nodes;
    const rest = nodes.length - shown.length;
    return make('div', { class: 'zone' }, make('h3', {}, `Zone ${name}`),
      make('ul', {}, shown.map((node) => nodeTile(node, told))),
      rest > 0 && make('p', { class: 'rest' }, `● ${several(rest, 'node')} up`));
  };
  const zones = [...groups(told.nodes, (node) => node.zone)].sort(([one], [other]) => one.localeCompare(other));
  fill(byId('zones'), zones.map(zone));
  const traffic = sum(told.nodes.map((node) => node.requests_per_second));
  fill(byId('facts'),
    fact('Partitions', copies(told.partitions)),
    told.healing && fact('Repair', healing(told.healing)),
    told.stand_ins > 0 && fact('Log replicas', `substituting for lost replicas of ${several(told.stand_ins, 'partition')}`),
    fact('Traffic', `${several(traffic, 'request')} per second`));
}

function fact(name, told) {
  return make('div', {}, make('dt', {}, name), make('dd', {}, told));
}

function copies({ none, one, two, three }) {
  const numbers = [[three, 'three replicas'], [two, 'two replicas'], [one, 'one replica'], [none, 'no replica']];
  return numbers.filter(([number]) => number > 0).map(([number, words]) => `${count(number)} with ${words}`).join(', ');
}

function healing({ left, total, left_ms: time }) {
  const soon = time === null ? '' : `, about ${span(time)} to go`;
  const bar = make('progress', { max: total, value: total - left, 'aria-label': 'Replicas rebuilt' });
  return [bar, ` ${count(total - left)} of ${count(total)} replicas rebuilt${soon}`];
}

function nodeTile(node, { copies_wanted: wanted, replace_after_ms: patience }) {
  const life = node.life === 'draining' && node.copies === 0 ? 'drained' : node.life;
  const since = node.life === 'suspect' ? node.silent_ms : node.life_ms;
  const word = LIVES[life] + (life === 'up' || since === null ? '' : ` ${span(since)}`);
  const left = patience - node.life_ms;
  const copied = node.awaited ? `once ${node.awaited}` : left > 0 && `in ${span(left)}`;
  const more = (...told) => make('p', { class: 'more' }, told);
  const [used, free] = [node.used_bytes, node.free_bytes];
  const room = make('span', { class: 'room', '--part': used / Math.max(1, used + free), title: `${size(used)} used` });
  return make('li', { class: `node is-${life}` },
    make('p', { class: 'life' }, make('b', {}, `Node ${node.node}`), make('span', {}, word)),
    life === 'down' && node.copies > 0 && wanted > 1 && copied && more(`rebuilt elsewhere ${copied}`),
    more(`${several(node.copies, 'replica')}, leads ${count(node.leads)}`),
    more(room, `${size(free)} free`), more(`${node.host}:${node.port}`));
}

/** Without a leader: which nodes respond when they are contacted directly. */
function showOutage({ summary, steps, nodes }) {
  say('now', `${summary[0].toUpperCase()}${summary.slice(1)}.`, steps);
  byId('state').classList.remove('is-stale');
  byId('clock').textContent = new Date().toLocaleTimeString('en-GB');
  const tile = ({ node, address, catalogue, reachable, error }) => make('li', { class: `node is-${reachable ? 'up' : 'down'}` },
    make('p', { class: 'life' }, make('b', {}, node === null ? 'Seed' : `Node ${node}`),
      make('span', {}, reachable ? '● responds' : '✕ unreachable')),
    [catalogue && 'catalogue replica', address, error].filter(Boolean).map((text) => make('p', { class: 'more' }, text)));
  fill(byId('zones'), [...groups(nodes, (node) => node.zone)].map(([name, members]) =>
    make('div', { class: 'zone' }, make('h3', {}, `Zone ${name || 'unknown'}`), make('ul', {}, members.map(tile)))));
  fill(byId('facts'));
}

watch(() => '/data/cluster', 2, showState, (message, response) => {
  if (response?.outage) return showOutage(response.outage);
  byId('state').classList.add('is-stale');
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
