// A faster fetch() for Node, where the streams and objects of the standard API cost more than the rest of a request.
//
// It passes requests directly to the dispatcher that Node's fetch() uses. Proxies, certificates, timeouts and error codes
// are therefore the same. It imports nothing, so bundlers need no configuration.

/** The part of the `Headers` of a response that the client uses. */
export type ResponseHeaders = Pick<Headers, 'get' | 'has'>;

/** The part of a `Response` that the client uses. */
export interface TextResponse extends Pick<Response, 'ok' | 'status' | 'statusText' | 'text'> {
  readonly headers: ResponseHeaders;
}

export interface TextRequest {
  method: string;
  /** The names are in lowercase. */
  headers: Record<string, string>;
  body?: FormData | string | Uint8Array<ArrayBuffer>;
  signal?: AbortSignal;
}

/** The part of fetch() that the client uses. */
export type Fetch = (url: string, request: TextRequest) => Promise<TextResponse>;

/** The names are in lowercase, and a repeated header has an array. */
type ParsedHeaders = Record<string, string | string[] | undefined>;

interface Controller {
  abort(reason: unknown): void;
}

/** The callbacks of version 2 of undici's dispatcher interface. */
interface Handler {
  onRequestStart(controller: Controller): void;
  onResponseStart(controller: Controller, status: number, headers: ParsedHeaders, statusText: string): void;
  onResponseData(controller: Controller, chunk: Uint8Array): void;
  onResponseEnd(): void;
  onResponseError(controller: Controller, error: unknown): void;
}

interface Dispatcher {
  dispatch(request: object, handler: Handler): unknown;
}

const DISPATCHER = Symbol.for('undici.globalDispatcher.2');
const REDIRECTS = [301, 302, 303, 307, 308];
// Applications for browsers compile without the types of Node.
const node = globalThis as unknown as {
  [DISPATCHER]?: Dispatcher;
  Buffer: { concat(chunks: Uint8Array[]): Uint8Array };
};

let decoder: { decode(bytes: Uint8Array): string } | undefined;
/** The parsed form of the most recent URL, because most requests go to the same one. */
let latest: URL | undefined;
let checked: { fetch: unknown; isOfNode: boolean } | undefined;

/** Returns false on other platforms, and if a framework, a tracer or a test has replaced the global fetch(). */
function hasNodeFetch(): boolean {
  if (checked?.fetch !== fetch) {
    checked = { fetch, isOfNode: String(fetch).includes('internal/deps/undici') };
  }
  return checked.isOfNode;
}

function toHeaders(parsed: ParsedHeaders): ResponseHeaders {
  function get(name: string): string | null {
    const value = parsed[name];
    return Array.isArray(value) ? value.join(', ') : (value ?? null);
  }
  return { get, has: (name) => get(name) !== null };
}

/** Decodes a body, which a proxy may have compressed. */
function toText(chunks: Uint8Array[], headers: ResponseHeaders): string | Promise<string> {
  decoder ??= new TextDecoder();
  const bytes = chunks.length === 1 ? chunks[0]! : node.Buffer.concat(chunks);
  return bytes.length > 0 && /gzip/i.test(headers.get('content-encoding') ?? '')
    ? new Response(new Blob([bytes as never]).stream().pipeThrough(new DecompressionStream('gzip'))).text()
    : decoder.decode(bytes);
}

/** Follows a redirect by the rules of fetch(), which also follows any further ones. */
async function follow(from: URL, status: number, location: string, request: TextRequest): Promise<Response> {
  const to = new URL(location, from);
  if (!/^https?:$/.test(to.protocol)) {
    throw new TypeError('the target of a redirect must be an HTTP URL');
  }
  const headers = { ...request.headers };
  if (to.origin !== from.origin) {
    delete headers.authorization;
  }
  if (status >= 307 || (status !== 303 && request.method !== 'POST')) {
    return fetch(to, { ...request, headers });
  }
  delete headers['content-type'];
  return fetch(to, { headers, signal: request.signal });
}

function dispatch(dispatcher: Dispatcher, url: URL, request: TextRequest): Promise<TextResponse> {
  const { method, body, signal } = request;
  const headers = { accept: '*/*', 'accept-encoding': 'gzip', 'user-agent': 'node', ...request.headers };
  return new Promise((resolve, reject) => {
    const chunks: Uint8Array[] = [];
    let controller: Controller | undefined;
    let ending: 'complete' | Error | undefined;
    let onEnd: (() => void) | undefined;

    function end(outcome: 'complete' | Error): void {
      signal?.removeEventListener('abort', onAbort);
      ending ??= outcome;
      onEnd?.();
    }
    function onError(cause: unknown): void {
      const error = new TypeError('fetch failed', { cause });
      reject(error);
      end(error);
    }
    function onAbort(): void {
      onError(signal!.reason);
      controller?.abort(signal!.reason);
    }
    async function text(received: ResponseHeaders): Promise<string> {
      if (!ending) {
        await new Promise<void>((done) => (onEnd = done));
      }
      if (ending !== 'complete') {
        throw ending;
      }
      return toText(chunks, received);
    }

    signal?.throwIfAborted();
    signal?.addEventListener('abort', onAbort);
    dispatcher.dispatch(
      // With HTTP/2, an abort would leave a dead connection open, and the next attempt would use it again.
      { origin: url.origin, path: url.pathname + url.search, method, headers, body, allowH2: false },
      {
        onRequestStart(started) {
          controller = started;
          if (signal?.aborted) {
            controller.abort(signal.reason);
          }
        },
        onResponseStart(_, status, parsed, statusText) {
          const received = toHeaders(parsed);
          const location = REDIRECTS.includes(status) && received.get('location');
          if (location) {
            resolve(follow(url, status, location, request));
          } else if (status >= 200) {
            resolve({ ok: status < 300, status, statusText, headers: received, text: () => text(received) });
          }
        },
        onResponseData: (_, chunk) => chunks.push(chunk),
        onResponseEnd: () => end('complete'),
        onResponseError: (_, error) => onError(error),
      },
    );
  });
}

/** Works like the global fetch(), for a response that is read as text. */
export function fetchText(url: string, request: TextRequest): Promise<TextResponse> {
  const dispatcher = node[DISPATCHER];
  if (dispatcher && !(request.body instanceof FormData) && hasNodeFetch()) {
    if (latest?.href !== url) {
      latest = new URL(url);
    }
    if (!latest.username && !latest.password) {
      return dispatch(dispatcher, latest, request);
    }
  }
  return fetch(url, request);
}
