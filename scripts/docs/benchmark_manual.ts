// The section of the benchmarks page whose figures `make bench-page` does not measure. Update them by hand.
import { table } from './reference.js';

export const MANUAL_SECTION = [
  '## Other measurements',
  "`make bench NAME=chat ARGS=writes` measures the servers' CPU time for a message to eight members, in the " +
    '[designs of a large chat](../guides/scale-chat.md):',
  table(
    ['Design', 'One server', 'Two groups: group 0', "The members' group"],
    [
      ['SHARED table', '170 µs', '180 µs', '220 µs'],
      ['Room account, without its backend', '170 µs', '10 µs', '210 µs'],
      ['Private copies, without the worker', '1,080 µs', '90 µs', '1,700 µs'],
    ],
  ),
  '`make bench NAME=connections` connects 100,000 users, each with one live query, to seven servers that share two ' +
    'cores with their clients:',
  table(
    ['Resource', 'Measured', 'Untested extrapolation to a million'],
    [
      ['Memory for a user and its connection', '2.5 KB, and 4.5 KB in the kernel', '7 GB in all'],
      ['Connecting and subscribing', '0.34 ms of CPU time', '340 s'],
      ['An idle server', '3% of a core for 14,000 connections', 'A third of a core on each'],
      ['A message', '205 µs on the leader, and 48 µs on each follower', 'The same'],
      ['Reconnecting after a server was killed', '1.6 ms each, and 13 seconds for 14,286 clients', '220 s of CPU time'],
    ],
  ),
  "`make bench NAME=growth` measures the server's seconds of CPU time for an operator's jobs, including the compactions " +
    'that follow. Each user has 1.4 KB of text in three USER tables. These figures are from one run on two virtual ' +
    'cores, and can differ by a factor of two between runs. In a ratio, a time below 0.05 seconds counts as that much.',
  table(
    ['Job', '10,000 users', '100,000 users', 'Ratio'],
    [
      ['Restore a user', '0.01', '0.02', '1.0'],
      ['Export a user', '0.21', '0.09', '0.4'],
      ['SHARED: index an empty table', '0.01', '0.01', '1.0'],
      ['SHARED: drop an empty table', '0.00', '0.00', '1.0'],
      ['SHARED: flush', '0.09', '0.04', '0.6'],
      ['Erase a user', '0.84', '3.53', '4.2'],
      ['Erase a user again', '0.46', '0.77', '1.7'],
      ['USER: index an empty table', '0.01', '0.01', '1.0'],
      ['USER: drop an empty table', '0.03', '0.12', '2.4'],
      ['Count all messages', '0.14', '1.03', '7.4'],
      ['Measure all users', '0.11', '1.04', '9.5'],
      ['Back up the database', '0.28', '2.54', '9.1'],
      ['Restore a USER table', '0.42', '3.24', '7.7'],
      ['Create an index', '0.13', '1.32', '10.2'],
      ['Add a check', '0.11', '0.94', '8.5'],
      ['Add a random column', '0.53', '6.36', '12.0'],
      ['Update a row of each user', '1.16', '17.31', '14.9'],
      ['Expire history and responses', '0.98', '7.25', '7.4'],
      ['Purge a table', '1.34', '17.11', '12.8'],
      ['Drop a table', '1.09', '11.99', '11.0'],
    ],
  ),
  '`make bench NAME=memory ARGS=900` saturates two cores with a chat workload and 200 MB of caches. The server uses ' +
    '350 to 385 MB, and longer runs can need half as much again.',
];
