// Shows items as rows and as JSON. Numbers stay strings throughout, since a double holds only 15 of their 38 digits.

import { byId } from './ask.js';
import { fill, make, table } from './draw.js';

const [COLUMNS_MAX, CELL_CHARACTERS_MAX] = [20, 200];
let opened;

/** An attribute value as indented JSON without type tags. Sets become arrays, and binaries stay base64. */
function plainJson(attribute, indent = '') {
  const [[type, value]] = Object.entries(attribute);
  const inner = `${indent}  `;
  const block = ([open, close], lines) =>
    (lines.length > 0 ? `${open}\n${inner}${lines.join(`,\n${inner}`)}\n${indent}${close}` : open + close);
  switch (type) {
    case 'N': return value;
    case 'NULL': return 'null';
    case 'M': return block('{}', Object.entries(value).map(([name, member]) => `${JSON.stringify(name)}: ${plainJson(member, inner)}`));
    case 'L': return block('[]', value.map((member) => plainJson(member, inner)));
    case 'SS': case 'NS': case 'BS': return block('[]', value.map((member) => plainJson({ [type[0]]: member })));
    default: return JSON.stringify(value);
  }
}

function cell(item, name) {
  if (!Object.hasOwn(item, name)) return '–';
  const text = item[name].S?.trim() || item[name].B || plainJson(item[name]);
  return text.length > CELL_CHARACTERS_MAX ? `${text.slice(0, CELL_CHARACTERS_MAX)}…` : text;
}

function showJson() {
  byId('json').textContent = byId('typed').checked ? JSON.stringify(opened, null, 2) : plainJson({ M: opened });
}

function open(item) {
  opened = item;
  showJson();
  byId('item').showModal();
}

/** Replaces the rows. Key attributes come first. */
export function showItems(items, keyNames = []) {
  const names = new Set(items.flatMap(Object.keys).sort());
  const columns = [...new Set([...keyNames.filter((name) => names.has(name)), ...names])].slice(0, COLUMNS_MAX);
  const row = (item) => ({
    head: make('button', { type: 'button', title: 'Show as JSON', click: () => open(item) }, cell(item, columns[0])),
    cells: columns.slice(1).map((name) => [cell(item, name)]),
  });
  const note = `Showing ${COLUMNS_MAX} of ${names.size} attributes. Select an item to see all of them.`;
  fill(byId('rows'), items.length > 0 && table(columns, items.map(row)),
    names.size > COLUMNS_MAX && make('p', { class: 'quiet' }, note));
}

byId('format').addEventListener('change', showJson);
byId('close').addEventListener('click', () => byId('item').close());
