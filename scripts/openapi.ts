// Generates api/openapi.json, an OpenAPI 3.1 description of the HTTP API for client generators and API browsers.
import type { Endpoint, Field, Messages } from './messages.js';

type Schema = Record<string, unknown>;

/** Splits a type at each separator that is not nested inside brackets. */
function splitType(type: string, separator: string): string[] {
  const parts = [''];
  let depth = 0;
  for (const c of type) {
    if ('{(<'.includes(c)) depth++;
    else if ('})>'.includes(c)) depth--;
    if (c === separator && depth === 0) parts.push('');
    else parts[parts.length - 1] += c;
  }
  return parts.map((part) => part.trim()).filter(Boolean);
}

function objectOf(fields: Pick<Field, 'name' | 'type' | 'optional' | 'doc' | 'max'>[]): Schema {
  const required = fields.filter((f) => !f.optional).map((f) => f.name);
  return {
    type: 'object',
    ...(required.length > 0 && { required }),
    properties: Object.fromEntries(
      fields.map((f) => [
        f.name,
        { ...schemaOf(f.type), ...(f.doc && { description: f.doc }), ...(f.max && { maxLength: f.max }) },
      ]),
    ),
  };
}

/** Converts a TypeScript type, as written in api/messages.def, into a JSON schema. */
function schemaOf(type: string): Schema {
  const choices = splitType(type, '|');
  if (choices.length > 1) {
    const texts = choices.every((choice) => choice.startsWith('"'));
    return texts ? { enum: choices.map((choice) => JSON.parse(choice) as string) } : { anyOf: choices.map(schemaOf) };
  }
  if (type.endsWith('[]')) {
    return { type: 'array', items: schemaOf(type.slice(0, -2).replace(/^\((.*)\)$/, '$1')) };
  }
  if (type.startsWith('"')) {
    return { const: JSON.parse(type) as string };
  }
  if (type.startsWith('{')) {
    return objectOf(
      splitType(type.slice(1, -1), ';').map((field) => {
        const [, name, optional, inner] = /^(\w+)(\?)?: (.*)$/.exec(field)!;
        return { name: name!, type: inner!, optional: Boolean(optional), doc: '' };
      }),
    );
  }
  const [, values] = /^Record<string, (.*)>$/.exec(type) ?? [];
  if (values) {
    return { type: 'object', additionalProperties: schemaOf(values) };
  }
  if (type === 'unknown') {
    return {};
  }
  return /^[a-z]/.test(type) ? { type } : { $ref: `#/components/schemas/${type}` };
}

const json = (type: string) => ({ 'application/json': { schema: schemaOf(type) } });

/**
 * Returns a response for each error format and status, named like `SqlFailure400`. Any endpoint can return SqlFailure,
 * because the checks that precede it, such as authentication, use that format.
 */
const failures = (errors: Map<number, string[]>): Schema =>
  Object.fromEntries(
    [
      ['SqlFailure', 'SqlFailure'],
      ['ErrorResponse', 'ErrorResponse | SqlFailure'],
    ].flatMap(([name, type]) =>
      [...errors].map(([status, codes]) => [
        `${name}${status}`,
        { description: codes.join(', '), content: json(type!) },
      ]),
    ),
  );

function operation(e: Endpoint, isDownload: boolean, errors: Map<number, string[]>): Schema {
  const isSql = e.error === 'SqlFailure';
  const fails = [...errors.keys()].filter(
    (status) =>
      (status !== 401 || !e.isPublic || e.path.includes('/auth/')) &&
      (status !== 404 || isDownload) &&
      (![415, 422, 507].includes(status) || isSql),
  );
  const parameters = [
    ...[...e.path.matchAll(/\{(\w+)\}/g)].map(([, name]) => ({
      name,
      in: 'path',
      required: true,
      schema: { type: 'string' },
    })),
    ...e.query.map(({ name, optional, doc }) => ({
      name,
      in: 'query',
      required: !optional,
      description: doc,
      schema: { type: 'string' },
    })),
    ...e.headers.map(({ name, doc }) => ({ name, in: 'header', description: doc, schema: { type: 'string' } })),
  ];
  const body = {
    ...(e.request && json(e.request)),
    ...(e.body && { [e.body.media]: { schema: { description: e.body.doc } } }),
  };
  const success =
    e.answer === 'websocket'
      ? { 101: { description: 'Upgraded to a WebSocket.' }, 426: { description: 'Not an upgrade request.' } }
      : { 200: { description: 'Success.', content: isDownload ? { [e.answer]: {} } : json(e.answer) } };
  return {
    operationId: (e.method.toLowerCase() + e.path.replace(/[{}]|\.json/g, '').replace(/\W+/g, '_')).replace(/_$/, ''),
    summary: e.doc,
    ...(e.isPublic && { security: [] }),
    ...(parameters.length > 0 && { parameters }),
    ...(Object.keys(body).length > 0 && { requestBody: { required: true, content: body } }),
    responses: {
      ...success,
      ...Object.fromEntries(fails.map((status) => [status, { $ref: `#/components/responses/${e.error}${status}` }])),
    },
  };
}

export function openapi(m: Messages, errors: Map<number, string[]>): string {
  const paths: Record<string, Schema> = {};
  for (const e of [...m.endpoints, ...m.downloads]) {
    (paths[e.path] ??= {})[e.method.toLowerCase()] = operation(e, m.downloads.includes(e), errors);
  }
  const schemas = Object.fromEntries(
    m.types.map((t) => {
      const own =
        t.kind === 'value'
          ? schemaOf(t.type)
          : { ...objectOf(t.fields), ...(t.closed && { additionalProperties: false }) };
      const whole = t.kind === 'struct' && t.rest ? { allOf: [own, schemaOf(t.rest)] } : own;
      return [t.name, { description: t.doc, ...whole }];
    }),
  );
  return `${JSON.stringify(
    {
      openapi: '3.1.0',
      info: {
        title: 'KalamDB',
        version: 'v1',
        license: { name: 'Apache-2.0', identifier: 'Apache-2.0' },
        description:
          'The HTTP API for SQL, topics, files and authentication. Live queries use the WebSocket at /v1/ws.',
      },
      servers: [{ url: '/' }],
      security: [{ token: [] }],
      paths,
      components: {
        securitySchemes: { token: { type: 'http', scheme: 'bearer', description: 'The access token from a login.' } },
        responses: failures(errors),
        schemas: {
          ...schemas,
          ClientMessage: schemaOf(m.fromClient.join(' | ')),
          ServerMessage: schemaOf(m.fromServer.join(' | ')),
        },
      },
    },
    null,
    1,
  )}\n`;
}
