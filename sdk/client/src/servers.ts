// The addresses of a database. One is in use until it fails; then the next one, and after the last the first again.

export interface Servers {
  /** The address in use. */
  readonly url: string;
  /** The first one given: what is kept on this device has its name, and is found again whichever is in use. */
  readonly name: string;
  /** How many there are besides the one in use. */
  readonly others: number;
  /** Ends each address once the cluster was recovered, so that servers from before that refuse. */
  query: string;
  /** This one has failed: the next one is in use now, unless another call has found that out before. */
  leave(url: string): void;
}

export function createServers(given: string | readonly string[]): Servers {
  const [name = '', ...others] = [given].flat().map((url) => new URL(url).href.replace(/\/+$/, ''));
  // Each client has an order of its own, so that those of a server that has gone do not all come to the same one.
  const all = [name, ...others.sort(() => Math.random() - 0.5)];
  let left = 0;
  const inUse = () => all[left % all.length]!;
  return {
    name,
    others: others.length,
    query: '',
    get url() {
      return inUse();
    },
    leave: (url) => void (left += Number(url === inUse())),
  };
}
