// The table browser: sign-in, table list, schema and paged requests. The URL's fragment names the selected table.

import { call, hasKey, useKey } from './api.js';
import { byId, count, faultIn, several, size } from './ask.js';
import { fill, make, prose, table } from './draw.js';
import { openNewItem, showItems } from './items.js';

const LISTED_MAX = 200;
const TYPES = { S: 'string', N: 'number', B: 'binary, base64' };
const CONSTANTS = { true: { BOOL: true }, false: { BOOL: false }, null: { NULL: true } };
/** Suffixes of field ids and placeholders. An index's partition key and sort key have up to four attributes each. */
const KEY_SUFFIXES = ['', '2', '3', '4'];
/** Keeps a filter that matches nothing from reading all of a large table unattended. */
const [FILTER_REQUESTS_MAX, FILTER_ITEMS_PER_REQUEST] = [100, 1000];
const QUOTES_AND_COMMENTS = /'[^']*'|"[^"]*"|--.*|\/\*[^]*?\*\//g;
const value = (id) => byId(id).value;
const selectedTable = () => location.hash.slice(1);
const selectedOperation = () => byId('mode').querySelector(':checked').value;
const operand = (id, type) => CONSTANTS[type] ?? { [type]: type === 'S' ? value(id) : value(id).trim() };
const describeKey = (key) => (key ? `${key.name} (${TYPES[key.type]})` : '');

/** Undefined if ListTables failed. */
let tableNames;
/** The selected table, then the indexes that support Scan and Query. */
let sources = [];
/** The latest request of each panel. Responses to earlier ones are dropped. */
const latest = {};
/** Each table has its own PartiQL statement, so that one never runs under another table's heading. */
const statements = new Map();
let statementTable;
/** The last statement, if it may have written. */
let lastWrite;
let isWriting = false;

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
    if (!error.code && !error.isOutcomeUnknown) {
      byId('unavailable').hidden = false;
      fill(byId('unavailable'), prose(error.message));
      return;
    }
    if (error.needsSignIn) return showError('list', error);
    faultIn(byId('list'), `The tables are unknown. ListTables failed: ${error.message}`);
    // A user who may not list tables may still read some.
    tableNames = undefined;
  }
  byId('sign-in').hidden = true;
  byId('workspace').hidden = byId('account').hidden = false;
  byId('account').textContent = hasKey() ? `Sign out ${value('key-id')}` : 'Sign in';
  await openTable();
}

function showTableList() {
  if (!tableNames) return fill(byId('names'));
  const found = tableNames.filter((name) => name.toLowerCase().includes(value('filter').trim().toLowerCase()));
  const link = (name) => make('a', { href: `#${name}`, 'data-key': name, 'aria-current': name === selectedTable() && 'true' }, name);
  const note = (text) => make('li', { class: 'quiet' }, prose(text));
  const empty = hasKey() ? 'No tables are visible to this user.' : 'No tables yet. Create one with `evenkeel table create`.';
  fill(byId('names'), found.slice(0, LISTED_MAX).map((name) => make('li', {}, link(name))),
    found.length === 0 && note(tableNames.length > 0 ? 'No table matches.' : empty),
    found.length > LISTED_MAX && note(`${count(found.length - LISTED_MAX)} more; type to find them.`));
}

function switchStatement(name) {
  statements.set(statementTable, value('statement'));
  statementTable = name;
  byId('statement').value = statements.get(name) ?? (/^[\w.-]+$/.test(name) ? `SELECT * FROM "${name}"` : '');
}

async function openTable() {
  const name = selectedTable();
  sources = [];
  showTableList();
  clearResults();
  faultIn(byId('schema'));
  for (const id of ['summary', 'indexes', 'source']) fill(byId(id));
  byId('table-name').textContent = name || 'Select a table';
  switchStatement(name);
  byId('filter-name').value = '';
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
  const source = (kind) => (each) => {
    const [partitionKeys, sortKeys] = ['HASH', 'RANGE'].map((role) => (each.KeySchema ?? each.SearchSchema ?? [])
      .filter((key) => (key.KeyType ?? key.SearchSchemaElementType) === role)
      .map(({ AttributeName: name }) => ({ name, type: types.get(name) })));
    return { ...each, kind, partitionKeys, sortKeys, keys: [...partitionKeys, ...sortKeys] };
  };
  const vectorIndexes = (description.VectorIndexes ?? []).map((index) => {
    const { VectorAttribute, Dimensions, DistanceFunction } = index;
    return source(`vector index on ${VectorAttribute.AttributeName} (${several(Dimensions, 'dimension')}, ${DistanceFunction})`)(index);
  });
  sources = [
    source('table')(description),
    ...(description.GlobalSecondaryIndexes ?? []).map(source('global index')),
    ...(description.LocalSecondaryIndexes ?? []).map(source('local index')),
  ];
  const row = ({ IndexName, TableName, IndexStatus, TableStatus, Projection, kind, partitionKeys, sortKeys }) => ({
    head: IndexName ?? TableName,
    cells: [[kind], ...[partitionKeys, sortKeys].map((keys) => [keys.map(describeKey).join(', ')]),
      [Projection?.NonKeyAttributes?.join(', ') || Projection?.ProjectionType], [(IndexStatus ?? TableStatus)?.toLowerCase()]],
  });
  byId('summary').textContent = `about ${several(description.ItemCount, 'item')}, ${size(description.TableSizeBytes)}`;
  fill(byId('indexes'), table(['Name', 'Type', 'Partition key', 'Sort key', 'Projection', 'Status'], [...sources, ...vectorIndexes].map(row)),
    vectorIndexes.length > 0 && make('p', { class: 'quiet' }, prose('Vector indexes support only `SearchVectors`, not Scan or Query.')));
  fill(byId('source'), sources.map((each, index) => make('option', { value: index }, each.IndexName ?? 'table')));
}

function repeatKeyFields(group) {
  const first = group.cloneNode(true);
  for (const suffix of KEY_SUFFIXES.slice(1)) {
    const copy = first.cloneNode(true);
    for (const element of copy.querySelectorAll('[id]')) element.id += suffix;
    group.append(...copy.children);
  }
}

function resetKeys() {
  for (const field of document.querySelectorAll(':is(#partition-keys, #sort-keys) :is(input, select)')) field.value = '';
  updateForm();
}

/** Shows the fields that apply to the operation and the source's keys. */
function updateForm() {
  const { partitionKeys = [], sortKeys = [] } = sources[value('source')] ?? {};
  const [isQuery, isStatement] = ['Query', 'ExecuteStatement'].map((name) => name === selectedOperation());
  const show = (id, applies) => { byId(id).disabled = byId(id).parentElement.hidden = !applies; };
  // A sort key attribute takes a condition only if all earlier ones are compared for equality.
  let isPrefixFixed = isQuery;
  for (const [at, suffix] of KEY_SUFFIXES.entries()) {
    const [isSorted, condition] = [isPrefixFixed && sortKeys[at], value(`condition${suffix}`)];
    show(`partition-value${suffix}`, isQuery && partitionKeys[at]);
    show(`condition${suffix}`, isSorted);
    show(`sort-value${suffix}`, isSorted && condition.includes(':a'));
    show(`sort-end${suffix}`, isSorted && condition.includes(':b'));
    byId(`partition-name${suffix}`).textContent = describeKey(partitionKeys[at]);
    byId(`sort-name${suffix}`).textContent = describeKey(sortKeys[at]);
    byId(`begins-with${suffix}`).disabled = sortKeys[at]?.type === 'N';
    isPrefixFixed &&= condition === '#s = :a';
  }
  const isFiltered = !isStatement && value('filter-name');
  const hasOperand = isFiltered && value('filter-test').includes(':f');
  show('source', !isStatement && sources.length > 1);
  show('order', isQuery && sortKeys.length > 0);
  show('filter-name', !isStatement && sources.length > 0);
  show('filter-test', isFiltered);
  show('filter-type', hasOperand);
  show('filter-value', hasOperand && TYPES[value('filter-type')]);
  show('statement', isStatement);
  byId('run').disabled = latest.items !== undefined || !(isStatement || sources.length > 0);
  byId('new').disabled = sources.length === 0;
}

/** The key condition and the filter, from the fields that `updateForm` shows. */
function expressions({ partitionKeys, sortKeys }) {
  const applies = (id) => !byId(id).disabled;
  const request = {};
  const bind = (template, suffix, { name, type }, fields) => template.replace(/[#:]\w/g, (placeholder) => {
    if (placeholder.startsWith('#')) (request.ExpressionAttributeNames ??= {})[placeholder + suffix] = name;
    else (request.ExpressionAttributeValues ??= {})[placeholder + suffix] = operand(fields[placeholder] + suffix, type);
    return placeholder + suffix;
  });
  if (selectedOperation() === 'Query') {
    request.ScanIndexForward = value('order') === 'ascending';
    request.KeyConditionExpression = KEY_SUFFIXES.flatMap((suffix, at) => [
      partitionKeys[at] && bind('#p = :p', suffix, partitionKeys[at], { ':p': 'partition-value' }),
      applies(`condition${suffix}`) && bind(value(`condition${suffix}`), suffix, sortKeys[at], { ':a': 'sort-value', ':b': 'sort-end' }),
    ]).filter(Boolean).join(' AND ');
  }
  if (applies('filter-test')) {
    const attribute = { name: value('filter-name'), type: value('filter-type') };
    request.FilterExpression = bind(value('filter-test'), '', attribute, { ':f': 'filter-value' });
  }
  return request;
}

/** Masks quoted text and blanks comments. Positions stay the same. */
const syntaxOf = (statement) => statement.replace(QUOTES_AND_COMMENTS, (text) => (/^['"]/.test(text) ? '?' : ' ').repeat(text.length));

function run() {
  if (latest.items) return;
  const [operation, source] = [selectedOperation(), sources[value('source')]];
  const isStatement = operation === 'ExecuteStatement';
  const request = {
    Limit: Number(value('limit')),
    ...(isStatement ? { Statement: value('statement') } : { TableName: selectedTable(), IndexName: source.IndexName, ...expressions(source) }),
  };
  const keyNames = [source, sources[0]].flatMap((each) => each?.keys ?? []).map(({ name }) => name);
  const verb = isStatement && syntaxOf(request.Statement).match(/\w+/)?.[0].toUpperCase();
  // A statement may read another table than the selected one, or omit the key.
  const baseTable = isStatement ? undefined : sources[0];
  const mayWrite = isStatement && verb !== 'SELECT';
  if (mayWrite && request.Statement === lastWrite && !confirm('You have just run this statement. Run it again?')) return;
  lastWrite = mayWrite ? request.Statement : undefined;
  clearResults();
  showPage({ operation, request, keyNames, baseTable, verb, mayWrite }, []);
}

/** A DELETE succeeds whether or not the item exists. Only the returned item shows which. */
async function executeDelete(request) {
  const syntax = syntaxOf(request.Statement).replace(/;\s*$/, '').trimEnd();
  const isReturning = syntax.endsWith('*');
  const Statement = isReturning ? request.Statement : `${request.Statement.slice(0, syntax.length)} RETURNING ALL OLD *`;
  try {
    const { Items } = await call('ExecuteStatement', { ...request, Statement });
    return { Items, outcome: Items?.length > 0 ? 'Deleted 1 item.' : 'No item matched; nothing was deleted.' };
  } catch (error) {
    if (isReturning || !['AccessDeniedException', 'ValidationException'].includes(error.code)) throw error;
    // Nothing was executed, perhaps because of the added clause: a policy can forbid return values.
    await call('ExecuteStatement', request);
    return { outcome: 'The item was deleted if it existed.' };
  }
}

async function executeWrite({ request, verb }) {
  isWriting = true;
  try {
    if (verb === 'DELETE') return await executeDelete(request);
    const { Items } = await call('ExecuteStatement', request);
    return { Items, outcome: 'Statement executed.' };
  } catch (error) {
    if (error.isOutcomeUnknown) error.message += ' (the statement may have taken effect)';
    else lastWrite = undefined;
    throw error;
  } finally {
    isWriting = false;
  }
}

/**
 * The API's limit counts items before the filter, so a page of matches can take many requests.
 * A cursor has `start`, the request members that continue the read, and `surplus`, the items already read.
 */
async function collectMatches({ operation, request, keyNames }, { start, surplus = [] } = { start: {} }) {
  const page = latest.filter = { Items: [...surplus], examined: 0 };
  const mayFilter = request.FilterExpression || request.Statement;
  const wanted = mayFilter ? request.Limit : 1;
  byId('stop').hidden = false;
  for (let sent = 0; sent < FILTER_REQUESTS_MAX && start && page.Items.length < wanted; sent += 1) {
    // A statement is known to filter only once a response falls short.
    const Limit = request.FilterExpression || (request.Statement && sent > 0) ? FILTER_ITEMS_PER_REQUEST : request.Limit;
    const { Items, ScannedCount, NextToken, LastEvaluatedKey } = await call(operation, { ...request, ...start, Limit });
    page.Items.push(...Items);
    if (request.FilterExpression) page.examined += ScannedCount;
    start = request.Statement ? NextToken && { NextToken } : LastEvaluatedKey && { ExclusiveStartKey: LastEvaluatedKey };
    if (page !== latest.filter) break;
    const cost = page.examined ? `${count(page.examined)} examined` : several(sent + 1, 'request');
    byId('progress').textContent = `Searching: ${count(page.Items.length)} found, ${cost}…`;
  }
  const rest = page.Items.splice(request.Limit);
  if (rest.length === 0) return { ...page, next: start && { start } };
  // A token cannot point into the middle of a response, but a key can.
  if (request.Statement) return { ...page, next: { start, surplus: rest } };
  const ExclusiveStartKey = Object.fromEntries(keyNames.map((name) => [name, page.Items.at(-1)[name]]));
  return { ...page, next: { start: { ExclusiveStartKey } } };
}

function stopFilter() {
  latest.filter = undefined;
  byId('stop').hidden = true;
}

/** `cursors` has the start of each page after the first, up to the one to show. On an error the current page stays. */
async function showPage(search, cursors) {
  const previousProgress = byId('progress').textContent;
  byId('progress').textContent = 'Loading…';
  faultIn(byId('items'));
  const pending = latest.items = search.mayWrite ? executeWrite(search) : collectMatches(search, cursors.at(-1));
  updateForm();
  const response = await pending.catch((error) => error);
  if (pending !== latest.items) return;
  latest.items = undefined;
  stopFilter();
  updateForm();
  if (response instanceof Error) {
    byId('progress').textContent = previousProgress;
    return showError('items', response);
  }
  const { Items: items = [], next, examined, outcome } = response;
  const empty = next ? 'no matches here; continue with Next' : `no ${cursors.length > 0 ? 'more ' : ''}items`;
  const found = items.length > 0 ? several(items.length, 'item') : empty;
  const cost = examined ? ` (${count(examined)} examined)` : '';
  byId('progress').textContent = search.mayWrite ? outcome : `Page ${cursors.length + 1}: ${found}${cost}`;
  showItems(items, search.keyNames, search.baseTable);
  for (const [id, target] of [['previous', cursors.length > 0 && cursors.slice(0, -1)], ['next', next && [...cursors, next]]]) {
    byId(id).disabled = !target;
    byId(id).onclick = () => latest.items ?? showPage(search, target);
  }
}

function clearResults() {
  // A write cannot be abandoned: Run stays disabled until its outcome is shown.
  if (!isWriting) latest.items = undefined;
  stopFilter();
  showItems([]);
  faultIn(byId('items'));
  fill(byId('progress'));
  byId('previous').disabled = byId('next').disabled = true;
}

/** Drops the second click of a double click and the repeats of a held Enter key, which can arrive after a write has ended. */
function dropRepeat(event) {
  const isRepeat = event.detail > 1 || (event.repeat && event.key === 'Enter');
  if (!isRepeat || !event.target.matches('#run, dialog button')) return;
  event.preventDefault();
  event.stopPropagation();
}

for (const type of ['click', 'keydown']) addEventListener(type, dropRepeat, { capture: true });
for (const id of ['partition-keys', 'sort-keys']) repeatKeyFields(byId(id));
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
byId('new').addEventListener('click', () => openNewItem(sources[0]));
byId('refresh').addEventListener('click', load);
byId('filter').addEventListener('input', showTableList);
byId('source').addEventListener('change', resetKeys);
byId('stop').addEventListener('click', stopFilter);
byId('filter-name').addEventListener('input', updateForm);
byId('items').addEventListener('change', updateForm);
addEventListener('hashchange', openTable);
load();
