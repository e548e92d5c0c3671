// Validates the server's messages against api/messages.def: all required fields must be present, each field must have
// its declared type, and there must be no other fields.
import assert from 'node:assert/strict';
import { readMessages } from '../../../scripts/messages.js';

// Returns a description of the mismatch, or undefined if the value is valid.
type Check = (value: unknown, at: string) => string | undefined;

const all = readMessages();
const named = new Map<string, Check>();
const show = (value: unknown) => JSON.stringify(value)?.slice(0, 300);

const isObject = (value: unknown): value is Record<string, unknown> =>
  typeof value === 'object' && value !== null && !Array.isArray(value);
const anything: Check = () => undefined;
const must =
  (what: string, ok: (value: unknown) => boolean): Check =>
  (value, at) =>
    ok(value) ? undefined : `${at} must be ${what}, is ${show(value)}`;

const basic: Record<string, Check> = {
  unknown: anything,
  string: must('a string', (v) => typeof v === 'string'),
  number: must('a number', (v) => typeof v === 'number'),
  boolean: must('true or false', (v) => typeof v === 'boolean'),
  null: must('null', (v) => v === null),
};

// Splits a union type such as `a | b` into its top-level alternatives.
function alternatives(type: string): string[] {
  const parts = [''];
  let depth = 0;
  for (const c of type) {
    if ('{(<'.includes(c)) {
      depth++;
    } else if ('})>'.includes(c)) {
      depth--;
    }
    if (c === '|' && depth === 0) parts.push('');
    else parts[parts.length - 1] += c;
  }
  return parts.map((part) => part.trim());
}

function compile(type: string): Check {
  const parts = alternatives(type);
  if (parts.length > 1) {
    const checks = parts.map(compile);
    return (value, at) => {
      const wrong = checks.map((check) => check(value, at));
      return wrong.includes(undefined) ? undefined : `${at} does not match ${type}: ${wrong.join('; ')}`;
    };
  }
  if (type.endsWith('[]')) {
    const element = compile(type.slice(0, -2).replace(/^\((.*)\)$/, '$1'));
    return (value, at) => {
      if (!Array.isArray(value)) return `${at} must be an array, is ${show(value)}`;
      if (element === anything) return undefined;
      for (let i = 0; i < value.length; i++) {
        const wrong = element(value[i], `${at}[${i}]`);
        if (wrong) return wrong;
      }
      return undefined;
    };
  }
  if (type.startsWith('"')) return must(type, (v) => v === JSON.parse(type));
  if (type.startsWith('{') || type.startsWith('Record<')) return must('an object', isObject);
  return basic[type] ?? named.get(type) ?? ((value, at) => named.get(type)!(value, at));
}

function compileStruct(name: string): Check {
  const struct = all.types.find((t) => t.name === name)!;
  if (struct.kind === 'value') return compile(struct.type);
  const fields = struct.fields.map((f) => ({ ...f, check: compile(f.type) }));
  const known = new Set(fields.map((f) => f.name));
  const rest = struct.rest ? compile(struct.rest) : undefined;
  return (value, at) => {
    if (!isObject(value)) return `${at} must be an object, is ${show(value)}`;
    for (const f of fields) {
      const absent = f.optional ? undefined : `${at}.${f.name} is missing`;
      const wrong = f.name in value ? f.check(value[f.name], `${at}.${f.name}`) : absent;
      if (wrong) return wrong;
    }
    const others = Object.keys(value).filter((key) => !known.has(key));
    if (rest) return rest(Object.fromEntries(others.map((key) => [key, value[key]])), at);
    return others.length ? `${at}.${others[0]} is not described` : undefined;
  };
}

for (const t of all.types) named.set(t.name, compileStruct(t.name));
named.set('ServerMessage', compile(all.fromServer.join(' | ')));
named.set('ClientMessage', compile(all.fromClient.join(' | ')));

export function assertDescribed(value: unknown, type: string): void {
  const wrong = named.get(type)!(value, type);
  if (wrong) assert.fail(`not described by api/messages.def: ${wrong}\n${show(value)}`);
}

export const isDescribed = (value: unknown, type: string): boolean => named.get(type)!(value, type) === undefined;

/**
 * Validates the JSON body of an HTTP response. An error response may also have one of the common error formats, because
 * a request can fail before it reaches its endpoint.
 */
export function assertBodyDescribed(method: string, path: string, status: number, body: unknown): void {
  const responseType = all.endpoints.find((e) => e.method === method && e.path === path)?.answer;
  if (status < 400) {
    if (responseType) assertDescribed(body, responseType);
    return;
  }
  const types = ['SqlFailure', 'ErrorResponse', ...(responseType ? [responseType] : [])];
  const wrong = types.map((type) => named.get(type)!(body, type));
  assert.ok(wrong.includes(undefined), `not described by api/messages.def: ${wrong.join('; ')}\n${show(body)}`);
}
