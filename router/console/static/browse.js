// The table browser: sign-in, table list, schema and paged requests. The URL's fragment names the selected table.

import { call, hasKey, useKey } from './api.js';
import { byId, count, faultIn, several, size } from './ask.js';
import { fill, make, prose, table } from './draw.js';
import { showItems } from './items.js';

const LISTED_MAX = 200;
const TYPES = { S: 'string', N: 'number', B: 'binary, base64' };
const value = (id) => byId(id).value;
const selectedTable = () => location.hash.slice(1);
const selectedOperation = () => byId('mode').querySelector(':checked').value;
const describeKey = (key) => (key ? `${key.name} (${TYPES[key.type]})` : '');

let tableNames = [];
/** The selected table, then its indexes. */
let sources = [];
/** The latest request of each panel. Responses to earlier ones are dropped. */
const latest = {};

function showSignIn(message) {
  useKey(undefined);
  byId('workspace').hidden = byId('account').hidden = true;
  byId('sign-in').hidden = false;
  faultIn(byId('sign-in'), message);
  byId('key-id').focus();
}

function showError(panel, error) {
  if (error.needsSignIn) showSignIn(hasKey() ? error.message : undefined);
  else faultIn(byId(panel), error.message);
}

async function listTables() {
  const names = [];
  let start;
  do {
    const page = await call('ListTables', { ExclusiveStartTableName: start });
    names.push(...page.TableNames);
    start = page.LastEvaluatedTableName;
  } while (start);
  return names;
}

async function load() {
  byId('unavailable').hidden = true;
  faultIn(byId('list'));
  try {
    tableNames = await listTables();
  } catch (error) {
    if (!error.code) {
      byId('unavailable').hidden = false;
      fill(byId('unavailable'), prose(error.message));
      return;
    }
    showError('list', error);
    if (error.needsSignIn) return;
    // A user who may not list tables may still read some.
    tableNames = [];
  }
  byId('sign-in').hidden = true;
  byId('workspace').hidden = byId('account').hidden = false;
  byId('account').textContent = hasKey() ? `Sign out ${value('key-id')}` : 'Sign in';
  await openTable();
}

function showTableList() {
  const found = tableNames.filter((name) => name.toLowerCase().includes(value('filter').trim().toLowerCase()));
  const link = (name) => make('a', { href: `#${name}`, 'data-key': name, 'aria-current': name === selectedTable() && 'true' }, name);
  const note = (text) => make('li', { class: 'quiet' }, prose(text));
  const empty = hasKey() ? 'No tables are visible to this user.' : 'No tables yet. Create one with `evenkeel table create`.';
  fill(byId('names'), found.slice(0, LISTED_MAX).map((name) => make('li', {}, link(name))),
    found.length === 0 && note(tableNames.length > 0 ? 'No table matches.' : empty),
    found.length > LISTED_MAX && note(`${count(found.length - LISTED_MAX)} more; type to find them.`));
}

async function openTable() {
  const name = selectedTable();
  sources = [];
  showTableList();
  clearResults();
  faultIn(byId('schema'));
  for (const id of ['summary', 'indexes', 'source']) fill(byId(id));
  byId('table-name').textContent = name || 'Select a table';
  // Changing the default preserves a statement that the user has edited.
  byId('statement').defaultValue = /^[\w.-]+$/.test(name) ? `SELECT * FROM "${name}"` : '';
  resetKeys();
  const pending = latest.schema = name && call('DescribeTable', { TableName: name });
  if (!pending) return;
  const response = await pending.catch((error) => error);
  if (pending !== latest.schema) return;
  if (response instanceof Error) return showError('schema', response);
  showSchema(response.Table);
  updateForm();
}

function showSchema(description) {
  const types = new Map(description.AttributeDefinitions.map((each) => [each.AttributeName, each.AttributeType]));
  const source = (kind) => (each) =>
    ({ ...each, kind, keys: each.KeySchema.map(({ AttributeName: name }) => ({ name, type: types.get(name) })) });
  sources = [
    source('table')(description),
    ...(description.GlobalSecondaryIndexes ?? []).map(source('global index')),
    ...(description.LocalSecondaryIndexes ?? []).map(source('local index')),
  ];
  const row = ({ IndexName, TableName, IndexStatus, TableStatus, Projection, kind, keys }) => ({
    head: IndexName ?? TableName,
    cells: [[kind], [describeKey(keys[0])], [describeKey(keys[1])],
      [Projection?.NonKeyAttributes?.join(', ') || Projection?.ProjectionType], [(IndexStatus ?? TableStatus)?.toLowerCase()]],
  });
  byId('summary').textContent = `about ${several(description.ItemCount, 'item')}, ${size(description.TableSizeBytes)}`;
  fill(byId('indexes'), table(['Name', 'Type', 'Partition key', 'Sort key', 'Projection', 'Status'], sources.map(row)));
  fill(byId('source'), sources.map((each, index) => make('option', { value: index }, each.IndexName ?? 'table')));
}

function resetKeys() {
  for (const id of ['partition-value', 'condition', 'sort-value', 'sort-end']) byId(id).value = '';
  updateForm();
}

/** Shows the fields that apply to the operation and the source's keys. */
function updateForm() {
  const [partitionKey, sortKey] = sources[value('source')]?.keys ?? [];
  const [isQuery, isStatement] = ['Query', 'ExecuteStatement'].map((name) => name === selectedOperation());
  const isSorted = isQuery && sortKey;
  const fields = {
    source: !isStatement && sources.length > 1,
    'partition-value': isQuery && partitionKey,
    condition: isSorted,
    'sort-value': isSorted && value('condition').includes(':a'),
    'sort-end': isSorted && value('condition').includes(':b'),
    order: isSorted,
    statement: isStatement,
  };
  for (const [id, applies] of Object.entries(fields)) byId(id).disabled = byId(id).parentElement.hidden = !applies;
  byId('partition-name').textContent = describeKey(partitionKey);
  byId('sort-name').textContent = describeKey(sortKey);
  byId('begins-with').disabled = sortKey?.type === 'N';
  byId('run').disabled = latest.items !== undefined || !(isStatement || partitionKey);
}

function keyCondition([partitionKey, sortKey]) {
  const operand = (id, key) => (byId(id).disabled ? undefined : { [key.type]: key.type === 'S' ? value(id) : value(id).trim() });
  const condition = value('condition');
  return {
    KeyConditionExpression: condition ? `#p = :p AND ${condition}` : '#p = :p',
    ExpressionAttributeNames: { '#p': partitionKey.name, '#s': condition ? sortKey.name : undefined },
    ExpressionAttributeValues: {
      ':p': operand('partition-value', partitionKey), ':a': operand('sort-value', sortKey), ':b': operand('sort-end', sortKey),
    },
    ScanIndexForward: value('order') === 'ascending',
  };
}

function run() {
  const [operation, source] = [selectedOperation(), sources[value('source')]];
  const isStatement = operation === 'ExecuteStatement';
  const request = {
    Limit: Number(value('limit')),
    ...(isStatement ? { Statement: value('statement') } : { TableName: selectedTable(), IndexName: source.IndexName }),
    ...(operation === 'Query' && keyCondition(source.keys)),
  };
  const keyNames = [source, sources[0]].flatMap((each) => each?.keys ?? []).map(({ name }) => name);
  const mayWrite = isStatement && !/^(\s|--.*\n|\/\*[^]*?\*\/)*select\b/i.test(request.Statement);
  clearResults();
  showPage({ operation, request, keyNames, mayWrite }, []);
}

/** `cursors` has the start of each page after the first, up to the one to show. On an error the current page stays. */
async function showPage(search, cursors) {
  const previousProgress = byId('progress').textContent;
  byId('progress').textContent = 'Loading…';
  faultIn(byId('items'));
  const pending = latest.items = call(search.operation, { ...search.request, ...cursors.at(-1) });
  updateForm();
  const response = await pending.catch((error) => error);
  if (pending !== latest.items) return;
  latest.items = undefined;
  updateForm();
  if (response instanceof Error) {
    byId('progress').textContent = previousProgress;
    if (search.mayWrite && response.isOutcomeUnknown) response.message += ' (the statement may have taken effect)';
    return showError('items', response);
  }
  const { Items: items = [], LastEvaluatedKey: ExclusiveStartKey, NextToken } = response;
  const next = NextToken ? { NextToken } : !search.request.Statement && ExclusiveStartKey && { ExclusiveStartKey };
  const empty = next ? 'no matches here; continue with Next' : `no ${cursors.length > 0 ? 'more ' : ''}items`;
  const found = items.length > 0 ? several(items.length, 'item') : empty;
  byId('progress').textContent = search.mayWrite ? 'Statement executed.' : `Page ${cursors.length + 1}: ${found}`;
  showItems(items, search.keyNames);
  for (const [id, target] of [['previous', cursors.length > 0 && cursors.slice(0, -1)], ['next', next && [...cursors, next]]]) {
    byId(id).disabled = !target;
    byId(id).onclick = () => latest.items ?? showPage(search, target);
  }
}

function clearResults() {
  latest.items = undefined;
  showItems([]);
  faultIn(byId('items'));
  fill(byId('progress'));
  byId('previous').disabled = byId('next').disabled = true;
}

byId('insecure').hidden = isSecureContext;
byId('sign-in').addEventListener('submit', (event) => {
  event.preventDefault();
  useKey(['key-id', 'secret', 'token'].map((id) => value(id).trim()));
  byId('secret').value = byId('token').value = '';
  load();
});
byId('request').addEventListener('submit', (event) => {
  event.preventDefault();
  run();
});
byId('statement').addEventListener('keydown', (event) => {
  if (event.key === 'Enter' && (event.ctrlKey || event.metaKey) && !event.repeat) byId('run').click();
});
// Only a click in the list starts a Scan. A URL, which another site can open, reads no items.
byId('names').addEventListener('click', async (event) => {
  const { hash } = event.target;
  if (!hash || event.ctrlKey || event.metaKey || event.shiftKey) return;
  event.preventDefault();
  if (hash !== location.hash) history.pushState(null, '', hash);
  await openTable();
  if (hash === location.hash && selectedOperation() === 'Scan') byId('run').click();
});
// Reloading discards the key and everything that was read with it.
byId('account').addEventListener('click', () => (hasKey() ? location.reload() : showSignIn()));
byId('refresh').addEventListener('click', load);
byId('filter').addEventListener('input', showTableList);
byId('source').addEventListener('change', resetKeys);
for (const id of ['mode', 'condition']) byId(id).addEventListener('change', updateForm);
addEventListener('hashchange', openTable);
load();
