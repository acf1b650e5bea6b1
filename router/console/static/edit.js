// Reads and writes single items. An update writes only what differs: a put would erase an attribute that another client
// has just added, which no condition can rule out, and a large item would not fit in a request.

import { call } from './api.js';

/** A change takes two of a statement's 300 operators, so only large values are split, and only into a few parts. */
const [UNSPLIT_CHARACTERS_MAX, PARTS_MAX] = [4096, 32];
const CONFLICT = 'The item was changed or deleted after it was loaded. Nothing was saved. Copy your edits, then reload it.';
const STRINGS_AND_BRACES = /("[^"\\]*(?:\\.[^"\\]*)*")(\s*:)?|[{}]/g;

const quote = (text, mark = '"') => mark + text.replaceAll(mark, mark + mark) + mark;
const member = (object, name) => (Object.hasOwn(object, name) ? object[name] : undefined);
const isMap = (value) => typeof value === 'object' && value !== null && !Array.isArray(value);

/** JSON that does not depend on the order within maps and sets. */
const canonical = (root) => JSON.stringify(root, (name, value) => {
  if (Array.isArray(value) && /^[SNB]S$/.test(name)) return value.toSorted();
  return isMap(value) ? Object.fromEntries(Object.keys(value).sort().map((key) => [key, value[key]])) : value;
});
const isSame = (left, right) => canonical(left) === canonical(right);

/** The complete, current item, if it exists. A row may be stale, or an index's projection. */
export async function readItem({ TableName, keys }, row) {
  const { Items } = await call('Query', {
    TableName,
    ConsistentRead: true,
    KeyConditionExpression: keys.map((_, at) => `#k${at} = :k${at}`).join(' AND '),
    ExpressionAttributeNames: Object.fromEntries(keys.map(({ name }, at) => [`#k${at}`, name])),
    ExpressionAttributeValues: Object.fromEntries(keys.map(({ name }, at) => [`:k${at}`, row[name]])),
  });
  return Items[0];
}

function mapChanges(prefix, before, after) {
  const names = new Set([before, after].flatMap(Object.keys));
  return [...names].flatMap((name) => valueChanges(prefix + quote(name), member(before, name), member(after, name)));
}

function valueChanges(path, before, after) {
  if (isSame(before, after)) return [];
  let parts;
  if (before && after && Object.keys(after).length === 1 && JSON.stringify(before).length > UNSPLIT_CHARACTERS_MAX) {
    if (before.M && isMap(after.M)) parts = mapChanges(`${path}.`, before.M, after.M);
    if (before.L && before.L.length === after.L?.length) {
      parts = before.L.flatMap((element, at) => valueChanges(`${path}[${at}]`, element, after.L[at]));
    }
  }
  return parts?.length <= PARTS_MAX ? parts : [{ path, before, after }];
}

async function write(Statement, parameters) {
  try {
    await call('ExecuteStatement', { Statement, Parameters: parameters.filter((value) => value !== undefined) });
  } catch (error) {
    if (error.code === 'ConditionalCheckFailedException') error.message = CONFLICT;
    if (error.code?.startsWith('DuplicateItem')) error.message = 'An item with this key already exists. Nothing was saved.';
    if (error.isOutcomeUnknown) error.message += ' (the change may have taken effect)';
    throw error;
  }
}

/** `JSON.parse` keeps only the last of two members with the same name. `json` must be valid. */
function rejectDuplicateNames(json) {
  const objects = [];
  for (const [token, string, colon] of json.matchAll(STRINGS_AND_BRACES)) {
    if (token === '{') objects.push(new Set());
    if (token === '}') objects.pop();
    if (!colon) continue;
    const [name, names] = [JSON.parse(string), objects.at(-1)];
    if (names.has(name)) throw new Error(`The name ${JSON.stringify(name)} appears twice. Nothing was saved.`);
    names.add(name);
  }
}

/** Parses DynamoDB JSON, in which a null type member is absent. The router validates the values. */
export function parseItem(text) {
  const item = JSON.parse(text, (name, value) => {
    if (typeof value === 'number') throw new Error('Quote numbers so that they keep all digits: `{"N": "42"}`.');
    return value === null && /^([SNB]S?|BOOL|NULL|M|L)$/.test(name) ? undefined : value;
  });
  rejectDuplicateNames(text);
  if (!isMap(item) || !Object.values(item).every(isMap)) throw new Error('Each attribute needs a type: `{"name": {"S": "text"}}`.');
  return item;
}

export const hasSameKey = ({ keys }, left, right) => keys.every(({ name }) => isSame(member(left, name), member(right, name)));

/** Fails if the key is in use. */
export function insertItem({ TableName }, item) {
  const members = Object.keys(item).map((name) => `${quote(name, "'")}:?`);
  return write(`INSERT INTO ${quote(TableName)} VALUE {${members}}`, Object.values(item));
}

/** Succeeds whether or not the item exists. */
export function deleteItem({ TableName, keys }, item) {
  const conditions = keys.map(({ name }) => `${quote(name)}=?`);
  return write(`DELETE FROM ${quote(TableName)} WHERE ${conditions.join(' AND ')}`, keys.map(({ name }) => item[name]));
}

/** Fails if the stored item is no longer `original`. */
export async function updateItem(table, original, edited) {
  // The read detects any change during editing. The conditions cover the gap between the read and the write.
  if (!isSame(await readItem(table, original), original)) throw new Error(CONFLICT);
  const changes = mapChanges('', original, edited);
  if (changes.length === 0) return;
  const expected = [...table.keys.map(({ name }) => ({ path: quote(name), before: original[name] })), ...changes];
  const actions = changes.map(({ path, after }) => (after === undefined ? `REMOVE ${path}` : `SET ${path}=?`));
  const conditions = expected.map(({ path, before }) => (before ? `${path}=?` : `${path} IS MISSING`));
  await write(`UPDATE ${quote(table.TableName)} ${actions.join(' ')} WHERE ${conditions.join(' AND ')}`,
    [...changes.map(({ after }) => after), ...expected.map(({ before }) => before)]);
}
