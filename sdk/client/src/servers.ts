// The URLs of a database. The client uses one until it fails and then switches to the next, in a cycle.

export interface Servers {
  /** The URL that is currently in use. */
  readonly url: string;
  /** The first configured URL. Data on the device is stored under this name, so it is found whichever URL is in use. */
  readonly name: string;
  /** The number of URLs other than the one in use. */
  readonly others: number;
  /**
   * A query string that is appended to every request after a cluster recovery, so that servers with older data reject
   * the request.
   */
  query: string;
  /** Reports that `url` has failed, and switches to the next URL unless another request has already done so. */
  leave(url: string): void;
}

export function createServers(urls: string | readonly string[]): Servers {
  const [name = '', ...others] = [urls].flat().map((url) => new URL(url).href.replace(/\/+$/, ''));
  // Each client shuffles the fallback URLs, so that the clients of a failed server spread over the remaining ones.
  const all = [name, ...others.sort(() => Math.random() - 0.5)];
  let failures = 0;
  const inUse = () => all[failures % all.length]!;
  return {
    name,
    others: others.length,
    query: '',
    get url() {
      return inUse();
    },
    leave: (url) => void (failures += Number(url === inUse())),
  };
}
