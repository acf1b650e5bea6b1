// Calls the DynamoDB API through the console's relay. The access key is kept only in this module's memory.

import { NO_CONSOLE } from './ask.js';

/** Longer than the console's own timeout, whose error is more precise. */
const TIMEOUT_MS = 40_000;
const REQUEST_BYTES_MAX = 65_536;
const AUTHENTICATION_ERRORS = /^(MissingAuthenticationToken|IncompleteSignature|InvalidSignature|UnrecognizedClient|ExpiredToken)/;
let credentials;

export const hasKey = () => credentials !== undefined;

/** Signs later requests with `[id, secret, sessionToken]`, or with nothing. */
export function useKey(parts) {
  credentials = parts?.map(encodeURIComponent).join(':');
}

/** The response's JSON. An error may have DynamoDB's `code`, `needsSignIn` and `isOutcomeUnknown`. */
export async function call(operation, request) {
  const json = JSON.stringify(request);
  // Far above the limit, the connection would be closed without an explanation.
  if (new Blob([json]).size > REQUEST_BYTES_MAX) throw new Error(`The request exceeds ${REQUEST_BYTES_MAX} bytes.`);
  const response = await fetch(`${location.origin}/api/${operation}`, {
    method: 'POST',
    headers: { 'x-evenkeel-request': encodeURIComponent(json), ...(hasKey() && { 'x-evenkeel-credentials': credentials }) },
    // Under the page's no-referrer policy, a browser may send `Origin: null`.
    referrerPolicy: 'same-origin',
    signal: AbortSignal.timeout(TIMEOUT_MS),
  }).catch(() => undefined);
  const body = await response?.clone().json().catch(() => undefined);
  if (body && response.ok) return body;
  const code = body?.__type?.split('#').at(-1);
  const text = await response?.text().catch(() => '');
  const fallback = response ? `Unexpected response with status ${response.status}: ${text.slice(0, 200)}` : NO_CONSOLE;
  const message = code ? `${code}: ${body.message ?? body.Message ?? ''}` : body?.error ?? fallback;
  const isOutcomeUnknown = !body || response.status >= 500;
  throw Object.assign(new Error(message), { code, isOutcomeUnknown, needsSignIn: AUTHENTICATION_ERRORS.test(code) });
}
