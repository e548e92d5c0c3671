// Checks whether the calls to one register are linearizable, that is, whether they could have taken effect one at a
// time, each between its start and its end. The search is that of Wing and Gong ("Testing and verifying concurrent
// objects", 1993), with Lowe's cache of failed states ("Testing for linearizability", 2017).

export interface Call {
  start: number;
  /**
   * The time of the response, or Infinity if there was none. Such a call may take effect at any later time, or never.
   */
  end: number;
  /** The value that the call observed in the register. */
  found?: number;
  /** A value that the register did not have, as shown by a failed compare-and-set. */
  missed?: number;
  wrote?: number;
  /** The URL of the node that received the call. It is used only in failure reports. */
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
    return left.some(
      (i) =>
        calls[i].start <= firstEnd &&
        fits(calls[i], value) &&
        search(
          left.filter((other) => other !== i),
          calls[i].wrote ?? value,
        ),
    );
  };
  return search([...calls.keys()], first);
}
