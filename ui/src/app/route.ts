// Hash-based routing, such as `#/data/chat.messages?filter=…`. Using the URL fragment lets the console work under any
// proxy path.
import { signal } from '@preact/signals';

export interface Route {
  /** The first path segment, which selects the page. */
  page: string;
  /** The remaining path segments, which the page interprets. */
  rest: string[];
  query: URLSearchParams;
}

/** Decodes a path segment. Returns it unchanged if it is malformed, because users can edit the URL. */
function decode(part: string): string {
  try {
    return decodeURIComponent(part);
  } catch {
    return part;
  }
}

function read(): Route {
  const [path = '', query] = location.hash.replace(/^#\/?/, '').split('?');
  const [page = '', ...rest] = path.split('/').map(decode);
  return { page, rest, query: new URLSearchParams(query) };
}

export const route = signal(read());
addEventListener('hashchange', () => (route.value = read()));

export function href(page: string, ...rest: string[]): string {
  return `#/${[page, ...rest].map(encodeURIComponent).join('/')}`;
}

export function go(to: string, { replace = false } = {}): void {
  if (replace) {
    history.replaceState(null, '', to);
    route.value = read();
  } else {
    location.hash = to;
  }
}
