// The workload of features/team_chat.ts, apart from the server that runs it.
//
// Each user has a page open, and five rooms with 0, 0, 3, 20 and all messages unread. The first of them is open, so a
// room has ten members and two viewers. The large room has half of the users, and a quarter of its members view it.

export const HISTORY = 200; // messages in each room
export const UNREAD = [0, 0, 3, 20, HISTORY];
/** The interval that is assumed between the large room's messages, which determines the number of read marks. */
export const LARGE_INTERVAL_MS = 250;
export const BODY = "repeat(md5(random()::text) || ' ', 3)";

export const OPERATIONS = {
  message: 'A message',
  aged: 'A message, aged data',
  reopen: 'A page reopens',
  reopenAged: 'A page reopens, aged data',
  largeOpen: 'Opening the large room',
  largeMessage: 'A message in the large room',
  largeJoin: 'A new member of the large room',
  sending: 'Sending only, saturated',
  sendingOneRoom: 'The same in one room',
};
/** The server's CPU time for one operation, in milliseconds. */
export type Costs = Partial<Record<keyof typeof OPERATIONS, number>>;

export const range = (count: number, first = 0) => Array.from({ length: count }, (_, i) => first + i);
export const bodyOf = (n: number) => `#${n} `.padEnd(100, 'word ');

/** Numbers the users and rooms from 0. The large room has the number `rooms`, and its members are the first users. */
export class Workload {
  readonly rooms: number;
  readonly large: { members: number; viewers: number; messages: number; joins: number };

  constructor(
    readonly users: number,
    readonly parts: string[],
  ) {
    this.rooms = users / 2;
    this.large = { members: users / 2, viewers: Math.floor(users / 8), messages: 24, joins: 10 };
  }

  roomsOf = (user: number) => UNREAD.map((_, i) => (user + i) % this.rooms);
  viewersOf = (room: number) => [room, room + this.rooms];
  membersOf = (room: number) => UNREAD.flatMap((_, i) => this.viewersOf((room + this.rooms - i) % this.rooms));

  /** Returns the nth message in the small rooms. Successive ones have no member in common, so none are combined. */
  message(n: number) {
    const sender = (n * 37) % this.users;
    return { sender, room: sender % this.rooms, reader: (sender + this.rooms) % this.users };
  }
}

/** Calls `work` for each item, with at most `width` calls in progress. */
export async function forEach<T>(items: T[], width: number, work: (item: T) => Promise<unknown>): Promise<void> {
  const remaining = items.values();
  await Promise.all(
    range(width).map(async () => {
      for (const item of remaining) await work(item);
    }),
  );
}
