// Defines the chat that every product implements. Each user has one page, which shows the newest messages of one room.
export const ROOM_SIZE = 10;
export const PAGE_ROWS = 50;
export const BODY = 'x'.repeat(100);
const OLD_MESSAGES_PER_ROOM = 200;

export interface Member {
  user: string;
  room: string;
}

export interface Message {
  n: number;
  room: string;
  sender: string;
  body: string;
}

/** The initial contents of a database. */
export interface Data {
  members: Member[];
  messages: Message[];
}

export interface Listener {
  /** Receives the page's messages, newest first, after loading and after each change. */
  show(rows: readonly Message[]): void;
  /** Receives errors and reconnections, which would distort the results. */
  fail(error: unknown): void;
}

/** Sends a message with the number `n`, and resolves when the server has confirmed it. */
export type Send = (n: number) => Promise<unknown>;

/** A product whose servers are running. They stop when this process exits. */
export interface Product {
  /** Connects a page, and resolves when it has loaded its rows. */
  open(member: Member, listener: Listener): Promise<Send>;
}

/** A user who is a member of another room than the one that its page requests. */
export const OUTSIDER: Member = { user: 'outsider', room: 'elsewhere' };

export function createData(users: number): Data {
  const members = Array.from({ length: users }, (_, i) => ({
    user: `user${i}`,
    room: `room${1000 + Math.floor(i / ROOM_SIZE)}`,
  }));
  const messages = Array.from({ length: (users / ROOM_SIZE) * OLD_MESSAGES_PER_ROOM }, (_, n) => {
    const { user, room } = members[n % users];
    return { n, room, sender: user, body: BODY };
  });
  return { members: [...members, OUTSIDER], messages };
}

/** Returns the statements that create and fill the tables, for KalamDB and for PostgreSQL. */
export function tablesSql(schema: string, { members, messages }: Data): string {
  return `CREATE TABLE ${schema}.members (user_id TEXT, room TEXT, PRIMARY KEY (user_id, room));
    CREATE TABLE ${schema}.messages (n INT PRIMARY KEY, room TEXT NOT NULL, sender TEXT NOT NULL, body TEXT NOT NULL);
    CREATE INDEX ON ${schema}.messages (room, n);
    INSERT INTO ${schema}.members VALUES ${members.map((m) => `('${m.user}', '${m.room}')`)};
    INSERT INTO ${schema}.messages VALUES ${messages.map((m) => `(${m.n}, '${m.room}', '${m.sender}', '${m.body}')`)};`;
}
