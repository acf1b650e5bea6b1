// All tables with their current rates and sizes, those with errors first.

import { byId, count, faultIn, rate, size, span, watch } from './ask.js';
import { fill, make, table } from './draw.js';
import { showJobs } from './jobs.js';
import { offerTables, pickTable } from './keys.js';

/** The number of tables at which the search box appears, and the most that are listed. */
const [SEARCHED_FROM, LISTED_MAX] = [12, 50];
const COLUMNS = ['Table', 'Reads/s', 'Writes/s', 'Failed/s', 'Throttled/s', 'Items', 'Size', 'Capacity', 'Restorable to'];
const [panel, wanted] = [byId('tables'), byId('wanted')];
let known = { is_current: false, tables: [] };

/** Evenkeel's own last; the others by failures, throttles and use. Only magnitudes count, so that rows rarely move. */
function byTrouble(one, other) {
  const rank = ({ is_own: isOwn, rates }) => [isOwn ? 0 : 1, rates?.failed, rates?.throttled, rates?.reads + rates?.writes]
    .map((value) => Math.ceil(Math.log10(1 + (value || 0))));
  const [first, second] = [rank(one), rank(other)];
  return second.reduce((found, value, at) => found || value - first[at], 0) || one.name.localeCompare(other.name);
}

function row({ name, status, is_own: isQuiet, rates, items = null, bytes = null, units, restorable_age_ms: age = null }) {
  const show = () => {
    pickTable(name);
    byId('keys').scrollIntoView({ block: 'nearest' });
  };
  const head = [
    status ? make('button', { type: 'button', 'data-key': name, title: 'Show its key space', click: show }, name) : name,
    status && status !== 'ACTIVE' && make('span', { class: 'quiet' }, ` ${status.toLowerCase()}`),
  ];
  const cells = [
    ...['reads', 'writes'].map((kind) => [rates && rate(rates[kind])]),
    ...['failed', 'throttled'].map((kind) => [rates && rate(rates[kind]), rates?.[kind] > 0]),
    [items !== null && count(items)], [bytes !== null && size(bytes)],
    [status && (units ? units.map(count).join(' / ') : 'on demand')],
    [age !== null && `${span(age)} ago`],
  ];
  return { head, cells, isQuiet };
}

function list() {
  const found = known.tables.filter(({ name }) => name.toLowerCase().includes(wanted.value.toLowerCase()));
  const notes = [
    'Rates are averages over 10 s.',
    !known.is_current && 'The catalogue has not responded, so the list and the sizes may be out of date.',
    found.length > LISTED_MAX && `${count(found.length - LISTED_MAX)} more tables are not listed.`,
  ];
  fill(panel.querySelector('.body'), table(COLUMNS, found.slice(0, LISTED_MAX).map(row)),
    make('p', { class: 'quiet' }, notes.filter(Boolean).join(' ')));
}

wanted.addEventListener('input', list);
watch(() => '/data/live/tables', 1, (response) => {
  faultIn(panel);
  known = { ...response, tables: response.tables.toSorted(byTrouble) };
  byId('find-table').hidden = known.tables.length < SEARCHED_FROM && wanted.value === '';
  offerTables(known.tables.filter(({ status }) => status).map(({ name }) => name), known.is_current);
  showJobs('tables', known.jobs);
  // Replacing a button while it is pressed would lose the click.
  if (!panel.matches(':active')) list();
}, (message) => {
  faultIn(panel, message);
  showJobs('tables', null);
}, 10);
