// Runs in each tab of browser_device.ts before the page's own scripts, and makes its clock and IndexedDB misbehave.
// The faults are items of `localStorage`, so they apply to all tabs of a device, and outlast a reload.

export interface PageFaults {
  /** The offset of the wall clock from the real time. */
  hours?: number;
  /** With `finishes late`, a transaction commits, but reports that only when the fault ends. */
  storage?: 'fails' | 'hangs' | 'finishes late' | 'is full';
  /** Disables timers of a second or more, so that a request without a response never times out. */
  hasNoTimeouts?: boolean;
}

const faults = (): PageFaults => JSON.parse(localStorage.getItem('faults') ?? '{}');

// ---- clocks ----

const RealDate = Date;
const now = () => RealDate.now() + (faults().hours ?? 0) * 3_600_000;
globalThis.Date = new Proxy(RealDate, {
  construct: (target, parts, subclass) => Reflect.construct(target, parts.length > 0 ? parts : [now()], subclass),
  get: (target, name) => (name === 'now' ? now : Reflect.get(target, name)),
});

for (const name of ['setTimeout', 'setInterval'] as const) {
  const start = window[name].bind(window);
  const replacement = (run: () => void, ms = 0) => (ms >= 1000 && faults().hasNoTimeouts ? 0 : start(run, ms));
  Object.assign(window, { [name]: replacement });
}

// ---- IndexedDB ----

const open = indexedDB.open.bind(indexedDB);
Object.assign(window, { openWithoutFaults: open });
indexedDB.open = (name, version) => {
  const { storage } = faults();
  if (storage !== 'fails' && storage !== 'hangs') {
    return open(name, version);
  }
  const error = new DOMException('Connection to Indexed Database server lost', 'UnknownError');
  const request = { error } as IDBOpenDBRequest;
  if (storage === 'fails') {
    setTimeout(() => request.onerror!(new Event('error')));
  }
  return request;
};

let isCompleting = false; // true while the SDK reacts to the commit of a transaction on the queue
Object.defineProperty(IDBTransaction.prototype, 'oncomplete', {
  set(this: IDBTransaction, listener: () => void) {
    const isLate = () => faults().storage === 'finishes late';
    const report = () => (isLate() ? setTimeout(report, 100) : listener()); // polls until the fault ends
    this.addEventListener('complete', () => (isCompleting = this.objectStoreNames.contains('writes')));
    this.addEventListener('complete', report);
    this.addEventListener('complete', () => (isCompleting = false));
  },
});

// The SDK notifies the other tabs of such a commit only if it met its deadline, and if the tab has read the queue.
const { postMessage } = BroadcastChannel.prototype;
BroadcastChannel.prototype.postMessage = function (message) {
  if (isCompleting) {
    Object.assign(window, { hasReadQueue: true });
  }
  postMessage.call(this, message);
};

for (const name of ['add', 'put'] as const) {
  const store = IDBObjectStore.prototype[name];
  IDBObjectStore.prototype[name] = function (value, key) {
    if (faults().storage === 'is full') {
      throw new DOMException('The quota has been exceeded', 'QuotaExceededError');
    }
    if (value?.claimedBy && JSON.stringify(value.request).includes('Message')) {
      // biome-ignore lint/suspicious/noDebugger: a test that attaches the debugger suspends the tab in this transaction
      debugger;
    }
    return store.call(this, value, key);
  };
}
