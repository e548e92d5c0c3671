// Whether calls to one register can have happened one after the other, each at some moment between its start and its
// end. The search is Wing and Gong's ("Testing and verifying concurrent objects", 1993), with Lowe's memory of states
// that have failed ("Testing for linearizability", 2017).

export interface Call {
  start: number;
  /** Infinity: there was no answer. The call may take effect at any later moment, or never. */
  end: number;
  /** The register had this value. */
  found?: number;
  /** The register had another value than this one. */
  missed?: number;
  wrote?: number;
  /** For the report. */
  at?: string;
}

const fits = (call: Call, value: number) => (call.found ?? value) === value && call.missed !== value;

export function isLinearizable(calls: readonly Call[], first: number): boolean {
  const failed = new Set<string>();
  const search = (left: readonly number[], value: number): boolean => {
    const firstEnd = Math.min(...left.map((i) => calls[i].end));
    const state = `${value} ${left.join()}`;
    if (firstEnd === Infinity) {
      return true;
    }
    if (failed.has(state)) {
      return false;
    }
    failed.add(state);
    return left.some((i) => calls[i].start <= firstEnd && fits(calls[i], value) &&
      search(left.filter((other) => other !== i), calls[i].wrote ?? value));
  };
  return search([...calls.keys()], first);
}
