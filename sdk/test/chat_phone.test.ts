// Tests the page of the template team-chat on a phone that reads 50 KB per second, behind a proxy with a large buffer.
// Meanwhile, another member writes, and other sockets of the phone's user read nothing and fill that user's budget.
import { eventually } from '../../tests/it/lib/random.js';
import { test } from '../../tests/it/lib/test.js';
import { LARGE, longText, MAX_DELIVERY_MS, runSlowPhone, shortText, SMALL } from './lib/slow_phone.js';

test("a slow phone loads a room although its user's budget is full", (t) => runSlowPhone(t, SMALL));

const timeout = 300_000;
test('a slow phone stays connected far behind a room of the largest messages', { list: 'test-long', timeout }, (t) =>
  runSlowPhone(t, LARGE, {
    awaitDelivery: (probe) => eventually(probe, MAX_DELIVERY_MS),
    async afterLoading({ write, stall, countEvictions, proxy }) {
      // The phone falls behind by more than all buffers hold. The server then sees it read only once in 20 seconds, so
      // it seems to have stalled before the other sockets did.
      let sent = 0;
      await write(longText, 0, () => sent++ === 400);
      await stall(20);
      await write(shortText, 600, () => countEvictions() > 0);
      const until = Date.now() + 10_000;
      await write(shortText, 600, () => Date.now() > until);
      proxy.bytesPerSecond = Infinity; // the rest would take minutes
    },
  }),
);
