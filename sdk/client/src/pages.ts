// The pages of a watch whose query has an order, and a parameter as its limit.
//
// All pages are one subscription, whose LIMIT is a parameter, so they always come from one snapshot. When the limit is
// raised, the server sends only the additional rows. The limit exceeds the number of visible rows, and a spare row
// shows that there are more.
//
// After `loadMore`, all rows up to the last visible one (the anchor) stay visible. If new rows use up the spare rows,
// the previous result is displayed until a higher limit has taken effect.
import { KalamError } from './errors.js';
import type { SubscriptionAck } from './messages.js';
import { compareSortable } from './order.js';
import type { Entry, Rows } from './rows.js';
import type { Select } from './statements.js';

/** The minimum number of spare rows that are requested when new rows have used them up. */
const MIN_SPARE = 16;

export interface Pages<T> {
  /** The last result that has covered all pages, including its spare rows. Events must be applied here. */
  readonly rows: Rows<T>;
  readonly hasMore: boolean;
  /** The query's parameters, with the current limit. */
  readonly params: readonly unknown[];
  /** Resolves when the pending change of the limit has taken effect. Undefined if there is none. */
  readonly resizing?: Promise<void>;
  /** Returns the entries that are visible, in the same order. */
  visible(entries: readonly Entry<T>[]): readonly Entry<T>[];
  /** Resolves when `count` more rows are visible, or all rows. Calls during a load share that load. */
  loadMore(count?: number): Promise<void>;
  /** Rejects a pending `loadMore`. */
  cancel(error: KalamError): void;
  /** Undoes a pending `loadMore`, or else returns to the first page. Returns false if the limit is no lower. */
  shrink(): boolean;
}

export interface PagesHost {
  /** Changes the parameters of the subscription, and resolves when their result has been applied. */
  setParams(params: readonly unknown[]): Promise<void>;
  changed(): void;
}

/** A pending call of `loadMore`. */
interface Load {
  count: number;
  promise: Promise<void>;
  done(): void;
  fail(error: KalamError): void;
}

/** Divides the rows of `source` into pages. `query` must have a `limit` and a `limitAt`. */
export function createPages<T>(source: Rows<T>, query: Select, host: PagesHost): Pages<T> {
  const pageSize = query.limit!;
  /** The limit that was last sent, and a limit that the server has certainly applied. */
  let [requested, confirmed] = [pageSize + 1, pageSize + 1];
  let minVisible = pageSize;
  let anchor: Entry<T> | undefined;
  let nVisible = pageSize;
  /** The sort keys and their types, with which the anchor can be compared. */
  let sorting = '';
  /** The number of times that the limit was raised without covering all pages. */
  let attempts = 0;
  let loading: Load | undefined;
  let resizing: Promise<void> | undefined;
  /** The acknowledgement whose order applies once its rows have arrived. */
  let nextAck: SubscriptionAck | undefined;
  let compareColumns = compareSortable([], []);
  /** False while `source` has received only a part of a change or of a load. */
  let isConsistent = false;
  let entries: readonly Entry<T>[] = [];
  let hasMore = false;

  /** Compares in the order of the statement. Among tied rows, those that arrived last are the spare ones. */
  const compare = (a: Entry<T>, b: Entry<T>) => (query.reverse ? -1 : 1) * compareColumns(a, b) || a.rank - b.rank;
  const countVisible = (all: readonly Entry<T>[]) =>
    Math.max(minVisible, anchor ? all.filter((entry) => compare(entry, anchor!) <= 0).length : 0);
  const params = () => query.params.map((value, i) => (i === query.limitAt ? requested : value));

  /** Retains the number of visible rows instead of their range, until `update` chooses a new anchor. */
  function dropAnchor(): void {
    [minVisible, anchor] = [anchor ? nVisible : minVisible, undefined];
  }

  function resize(limit: number): void {
    requested = limit;
    const mine: Promise<void> = host.setParams(params()).then(
      () => {
        if (resizing === mine) {
          [confirmed, resizing] = [limit, undefined];
          update();
          host.changed();
          return resizing;
        }
        return undefined;
      },
      () => void (resizing = resizing === mine ? undefined : resizing), // the subscription reports the error
    );
    resizing = mine;
  }

  /** Adopts the rows of `source` if they cover the visible rows, and raises the limit if more rows are needed. */
  function update(): void {
    if (!isConsistent) {
      return;
    }
    const all = source.entries;
    if (anchor && all.some((entry) => entry.key === anchor!.key && compareColumns(entry, anchor!) !== 0)) {
      dropAnchor(); // after a bulk update, the whole table may sort before the old value
    }
    const covers = (count: number) => all.length > count || all.length < confirmed;
    let count = countVisible(all);
    if (loading && covers(count + loading.count)) {
      minVisible = count += loading.count;
      loading.done();
      loading = undefined;
    }

    if (covers(count)) {
      entries = all.slice();
      hasMore = all.length > count;
      nVisible = count;
      source.retainDeleted();
      if (loading || minVisible > pageSize) {
        anchor = all.slice().sort(compare).slice(0, count).at(-1) ?? anchor;
      }
    }

    if (covers(count) && !loading) {
      attempts = 0;
    } else if (!resizing) {
      const spare = attempts === 0 && covers(count) ? 1 : Math.max(pageSize, MIN_SPARE) * 2 ** attempts;
      attempts++;
      resize(count + (loading?.count ?? 0) + spare);
    }
  }

  function setOrder({ order = [], schema }: SubscriptionAck): void {
    const before = sorting;
    compareColumns = compareSortable(order, schema);
    sorting = JSON.stringify(order.map((key) => [key, schema.find(({ name }) => name === key.column)?.data_type]));
    // Positions are assigned again for each complete result, so the anchor's is no longer valid.
    if (sorting !== before || order.some(({ column, hidden }) => hidden && column.startsWith('_position'))) {
      dropAnchor();
    }
  }

  const apply: Rows<T>['apply'] = (event) => {
    nextAck = event.type === 'subscription_ack' ? event : nextAck;
    isConsistent = source.apply(event);
    if (isConsistent && nextAck) {
      setOrder(nextAck);
      nextAck = undefined;
    }
    update();
    return isConsistent;
  };
  const rename: Rows<T>['rename'] = (id, key) => {
    source.rename(id, key);
    update();
  };

  return {
    rows: Object.create(source, {
      apply: { value: apply },
      rename: { value: rename },
      entries: { get: () => entries },
    }) as Rows<T>,
    get hasMore() {
      return hasMore;
    },
    get params() {
      return params();
    },
    get resizing() {
      return resizing;
    },
    visible(all) {
      const spare = new Set(all.slice().sort(compare).slice(countVisible(all)));
      return all.filter((entry) => !spare.has(entry));
    },
    async loadMore(count = pageSize) {
      if (!Number.isSafeInteger(count) || count < 1) {
        throw new KalamError('INVALID_INPUT', `invalid number of rows: ${count}`);
      }
      if (loading || !hasMore) {
        return loading?.promise;
      }
      const load = (loading = { count } as Load);
      load.promise = new Promise((done, fail) => Object.assign(load, { done, fail }));
      update();
      host.changed();
      return load.promise;
    },
    cancel(error) {
      loading?.fail(error);
      loading = undefined;
    },
    shrink() {
      const before = requested;
      if (!loading || requested === confirmed || minVisible === pageSize) {
        [minVisible, confirmed, anchor] = [pageSize, pageSize + 1, undefined];
      }
      [requested, resizing, attempts, isConsistent] = [confirmed, undefined, 0, false];
      return requested < before;
    },
  };
}
