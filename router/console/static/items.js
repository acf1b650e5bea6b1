// Shows items as rows, as JSON and in the editor. Numbers stay strings throughout, since a double holds only 15 of their 38 digits.

import { byId, faultIn } from './ask.js';
import { fill, make, table } from './draw.js';
import { deleteItem, hasSameKey, insertItem, parseItem, readItem, updateItem } from './edit.js';

const [COLUMNS_MAX, CELL_CHARACTERS_MAX] = [20, 200];
/** The dialog's `item`, its `baseTable` if it can be edited, `isNew` until it is stored, and `replaceRow`. */
let opened;
let shown;
/** Stays set if the dialog closes, until the request ends. */
let isBusy = false;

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

/** One line in which no two types look alike. Sets have PartiQL's brackets. */
function literal(attribute) {
  const [[type, value]] = Object.entries(attribute);
  switch (type) {
    case 'B': return `base64(${value})`;
    case 'M': return `{${Object.entries(value).map(([name, member]) => `${JSON.stringify(name)}: ${literal(member)}`).join(', ')}}`;
    case 'L': return `[${value.map(literal).join(', ')}]`;
    case 'SS': case 'NS': case 'BS': return `<<${value.map((member) => literal({ [type[0]]: member })).join(', ')}>>`;
    default: return plainJson(attribute);
  }
}

function cell(item, name) {
  if (!Object.hasOwn(item, name)) return '–';
  const text = literal(item[name]);
  return text.length > CELL_CHARACTERS_MAX ? `${text.slice(0, CELL_CHARACTERS_MAX)}…` : text;
}

const typedJson = () => JSON.stringify(opened.item, null, 2);
const hasEdits = () => byId('item').open && !byId('editor').hidden && byId('draft').value !== typedJson();
const mayDiscard = () => !hasEdits() || confirm('Discard your edits?');

function showJson() {
  byId('json').textContent = byId('typed').checked ? typedJson() : plainJson({ M: opened.item });
}

/** With `isUnknown` or `isDeleted`, there is no stored item to show. */
function showDialog({ isEditing = false, isUnknown = false, isDeleted = false, status }) {
  byId('item-head').textContent = opened.isNew ? 'New item' : 'Item';
  byId('json').hidden = byId('format').hidden = isEditing || isUnknown || isDeleted;
  byId('editor').hidden = !isEditing;
  byId('edit').hidden = byId('delete').hidden = byId('copy-hint').hidden = !opened.baseTable || opened.isNew || isDeleted;
  byId('edit').textContent = isEditing ? 'Reload' : 'Edit';
  fill(byId('item-status'), status);
  showJson();
  byId('draft').value = typedJson();
  byId('draft').setSelectionRange(0, 0);
  byId(isEditing ? 'draft' : 'close').focus();
}

function open(selection) {
  opened = selection;
  faultIn(byId('item'));
  byId('item').showModal();
  showDialog({ isEditing: opened.isNew, status: !opened.baseTable && 'To edit an item, open it from a Scan or Query.' });
}

/** Opens the editor on an item with blank keys. */
export function openNewItem(baseTable) {
  open({ baseTable, isNew: true, item: Object.fromEntries(baseTable.keys.map(({ name, type }) => [name, { [type]: '' }])) });
}

function setBusy(value) {
  isBusy = byId('edit').disabled = byId('delete').disabled = byId('save').disabled = byId('draft').readOnly = value;
}

/** Runs one action at a time and shows its result, unless another item was opened meanwhile. An error keeps the draft. */
async function perform(action) {
  if (isBusy) return;
  const selection = opened;
  faultIn(byId('item'));
  setBusy(true);
  const result = await action(selection).catch((error) => error);
  setBusy(false);
  if (selection !== opened) return;
  if (result instanceof Error) return faultIn(byId('item'), result.message, false);
  Object.assign(opened, result);
  showDialog(result);
}

async function edit({ baseTable, item: row }) {
  const item = await readItem(baseTable, row);
  if (!item) throw new Error('The item no longer exists.');
  return { item, isEditing: true };
}

async function save({ baseTable, item: original, isNew, replaceRow }) {
  const draft = parseItem(byId('draft').value);
  if (!isNew && hasSameKey(baseTable, original, draft)) {
    await updateItem(baseTable, original, draft);
    return readBack(baseTable, draft, replaceRow, 'Saved.');
  }
  await insertItem(baseTable, draft);
  return readBack(baseTable, draft, undefined, `Saved as a new item.${isNew ? '' : ' The original is unchanged.'}`);
}

/** The stored item can differ from the draft: numbers are normalized, and other clients write. A failed read is no failed save. */
async function readBack(baseTable, draft, replaceRow, status) {
  const saved = { item: draft, isNew: false, replaceRow };
  const item = await readItem(baseTable, draft).catch((error) => error);
  if (item instanceof Error) return { ...saved, isUnknown: true, status: `${status} Reading it back failed: ${item.message}` };
  replaceRow?.(item);
  return item ? { ...saved, item, status } : { ...saved, isDeleted: true, status: `${status} It has since been deleted.` };
}

function confirmDelete({ baseTable: { TableName, keys }, item }) {
  const key = keys.map(({ name }) => `${name} = ${cell(item, name)}`).join(', ');
  return confirm(`Delete the item with ${key} from ${TableName}?`);
}

async function remove({ baseTable, item, replaceRow }) {
  await deleteItem(baseTable, item);
  replaceRow?.(undefined);
  return { isDeleted: true, status: 'Deleted.' };
}

/** Replaces the rows. Key attributes come first. Without `baseTable`, the items cannot be edited. */
export function showItems(items, keyNames = [], baseTable = undefined) {
  shown = items;
  const names = new Set(items.flatMap(Object.keys).sort());
  const columns = [...new Set([...keyNames.filter((name) => names.has(name)), ...names])].slice(0, COLUMNS_MAX);
  const select = (at) => open({
    item: items[at],
    baseTable,
    replaceRow(saved) {
      if (saved) items[at] = saved;
      else items.splice(at, 1);
      if (shown === items) showItems(items, keyNames, baseTable);
    },
  });
  const row = (item, at) => ({
    head: make('button', { type: 'button', title: 'Show as JSON', click: () => select(at) }, cell(item, columns[0])),
    cells: columns.slice(1).map((name) => [cell(item, name)]),
  });
  const note = `Showing ${COLUMNS_MAX} of ${names.size} attributes. Select an item to see all of them.`;
  fill(byId('rows'), items.length > 0 && table(columns, items.map(row)),
    names.size > COLUMNS_MAX && make('p', { class: 'quiet' }, note));
}

byId('format').addEventListener('change', showJson);
byId('close').addEventListener('click', () => mayDiscard() && byId('item').close());
byId('item').addEventListener('cancel', (event) => mayDiscard() || event.preventDefault());
byId('edit').addEventListener('click', () => mayDiscard() && perform(edit));
byId('delete').addEventListener('click', () => confirmDelete(opened) && perform(remove));
byId('editor').addEventListener('submit', (event) => {
  event.preventDefault();
  perform(save);
});
