// Global tables: one row per table and remote region. The panel is hidden if there are none.

import { byId, count, duration, several, size, span } from './ask.js';
import { fill, make, table } from './draw.js';

const LISTED_MAX = 50;
const COLUMNS = ['Table', 'Region', 'Status', 'Link', 'Lag out', 'Lag in', 'Backlog', 'Conflicts', 'Last verification'];

function verified(last) {
  if (!last) return ['not yet'];
  if (last.differences > 0) return [several(last.differences, 'difference'), true];
  return [`equal, ${span(Math.max(0, Date.now() - last.finished_ms))} ago`];
}

/** Shows the global tables of the cluster's status, those with problems first. */
export function showRegions(tables = []) {
  const rows = tables.flatMap(({ table: head, replicas }) => replicas.map((replica) => ({
    head,
    cells: [
      [replica.region], [replica.status], [replica.link, replica.error !== null], [duration(replica.lag_ms)],
      [replica.inbound_lag_ms !== null && duration(replica.inbound_lag_ms)],
      [size(replica.backlog_bytes)], [count(replica.conflicts)], verified(replica.verification),
    ],
  })));
  const isBad = ({ cells }) => cells.some(([, bad]) => bad);
  rows.sort((a, b) => isBad(b) - isBad(a));
  const panel = byId('regions');
  panel.hidden = rows.length === 0;
  panel.classList.remove('is-stale');
  fill(panel.querySelector('.body'), rows.length > 0 && table(COLUMNS, rows.slice(0, LISTED_MAX)),
    rows.length > LISTED_MAX && make('p', { class: 'quiet' }, `${count(rows.length - LISTED_MAX)} more replicas are not listed.`));
}
