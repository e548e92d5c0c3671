// Checks that the stalled sockets of one user do not delay the messages of another member of the room.
import { test } from 'node:test';
import { MAX_DELIVERY_MS, runSlowPhone, SMALL } from '../../sdk/test/lib/slow_phone.js';
import { eventually } from '../../tests/it/lib/random.js';

test("a fast viewer receives each message promptly while another user's budget is full", (t) =>
  runSlowPhone(t, SMALL, { awaitDelivery: (probe) => eventually(probe, MAX_DELIVERY_MS) }));
