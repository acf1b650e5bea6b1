// All tables, those in trouble first.

import { byId, count, watchIn } from './ask.js';
import { DONE, FAILED, THROTTLED, asked, part } from './availability.js';
import { clock, fill, make } from './draw.js';
import { offerTables, pickTable } from './keys.js';

/** Tables from which on one can be looked for, and those that are listed at most. */
const [SEARCHED_FROM, LISTED_MAX] = [12, 50];
const [panel, wanted] = [byId('tables'), byId('wanted')];
let told = { began_s: 0, tables: [] };

const both = (table, place) => part(table.reads, place) + part(table.writes, place);

/** Evenkeel's own last; the others by what failed, then by throttles, then by use. */
function byTrouble(one, other) {
  const rank = (table) => [table.is_own ? 0 : 1, both(table, FAILED), both(table, THROTTLED), both(table, DONE)];
  const [first, second] = [rank(one), rank(other)];
  return second.reduce((found, value, at) => found || value - first[at], 0) || one.name.localeCompare(other.name);
}

function row(table) {
  const cell = (name, value, isBad) => make('td', { 'data-name': name, class: isBad && 'is-bad' }, value);
  const [failed, throttled] = [both(table, FAILED), both(table, THROTTLED)];
  const name = { type: 'button', 'data-key': table.name, title: 'Show its key space', click: () => pickTable(table.name) };
  const status = table.status !== 'ACTIVE' && make('span', { class: 'quiet' }, ` ${table.status.toLowerCase()}`);
  return make('tr', { class: table.is_own && 'quiet' },
    make('th', { scope: 'row' }, make('button', name, table.name), status),
    cell('Reads', count(asked(table.reads))), cell('Writes', count(asked(table.writes))),
    cell('Failed', count(failed), failed > 0), cell('Throttled', count(throttled), throttled > 0),
    cell('Units', table.units ? table.units.map(count).join(' / ') : 'on demand'));
}

function list() {
  const found = told.tables.filter(({ name }) => name.toLowerCase().includes(wanted.value.toLowerCase()));
  const names = ['Table', 'Reads', 'Writes', 'Failed', 'Throttled', 'Units'];
  const head = make('tr', {}, names.map((name) => make('th', { scope: 'col' }, name)));
  const from = told.began_s > 0
    ? `Requests from ${clock(told.began_s)} to ${clock(told.began_s + 300)}.` : 'No request data yet.';
  const rest = found.length > LISTED_MAX ? ` ${count(found.length - LISTED_MAX)} more tables are not listed.` : '';
  fill(panel.querySelector('.body'),
    make('table', {}, make('thead', {}, head), make('tbody', {}, found.slice(0, LISTED_MAX).map(row))),
    make('p', { class: 'quiet' }, from + rest));
}

wanted.addEventListener('input', list);
watchIn(panel, () => '/data/tables', 10, (answer) => {
  told = { ...answer, tables: answer.tables.toSorted(byTrouble) };
  byId('find-table').hidden = told.tables.length < SEARCHED_FROM;
  offerTables(told.tables.map(({ name }) => name));
  list();
});
