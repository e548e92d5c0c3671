// Every list is a live query. The page checks no permissions, because the policies in chat.sql enforce them.
import { createClient, type FileRef } from '@kalamdb/client';
import { createQueue } from '@kalamdb/client/offline';
import { KalamProvider, useLiveQuery } from '@kalamdb/react';
import { useEffect, useRef, useState, useSyncExternalStore } from 'react';
import { createRoot } from 'react-dom/client';

declare const SERVER: string;
type Person = { id: string; name: string };
type Room = { id: string; name: string; owner: string };
type Member = { room: string; user_id: string };
type Message = { id: string; room: string; sender: string; sent_at: Date; body: string; photo?: FileRef; _seq: string };

const client = createClient({ url: SERVER, storage: sessionStorage, queue: createQueue() }); // one login per tab
addEventListener('unhandledrejection', ({ reason }) => alert(reason.message));

const Field = ({ label, on, onInput }: { label: string; on(text: string): unknown; onInput?(): void }) =>
  <form action={(form) => void on(form.get('text') as string)}>
    <input name="text" placeholder={label} aria-label={label} autoComplete="off" required onInput={onInput} />
  </form>;

function Login() {
  const account = (form: FormData) => Object.fromEntries(form) as { email: string; password: string };
  return <form className="login">
    <input name="email" type="email" placeholder="Email" required />
    <input name="password" type="password" placeholder="Password" required />
    <button formAction={(form) => void client.login(account(form))}>Log in</button>
    <button formAction={(form) => void client.signUp(account(form))}>Sign up</button>
  </form>;
}

function Photo({ id }: { id: string }) {
  const [url, setUrl] = useState<string>();
  useEffect(() => void client.sql<{ path: string }>`SELECT FILE_URL(photo, 600) AS path FROM team.messages
    WHERE id = ${id}`.then(([row]) => setUrl(row && SERVER + row.path), console.error), [id]);
  return <img src={url} alt="A photo" />;
}

function Unread({ room }: { room: string }) {
  const { rows: [mark], status } = useLiveQuery<{ seen: string }>('team.marks', { where: { room } });
  const { rows } = useLiveQuery('SELECT id FROM team.messages WHERE room = $1 AND _seq > $2', [room, mark?.seen ?? 0]);
  return status !== 'loading' && rows.length > 0 && <mark>{rows.length}</mark>;
}

function Talk({ room: { id: room, name, owner }, me, people }: { room: Room; me: string; people: readonly Person[] }) {
  const members = useLiveQuery<Member>('team.members', { where: { room } });
  const messages = useLiveQuery<Message>('team.messages', { where: { room }, orderBy: '_seq' });
  const typing = useLiveQuery<{ sender: string; draft?: string }>('team.typing', { where: { room } }).rows;
  const nameOf = (id: string) => people.find((person) => person.id === id)?.name;
  const last = messages.rows.findLast((message) => !message.$pending);
  useEffect(() => void (last && client.sql`INSERT INTO team.marks VALUES (${room}, ${last._seq})
    ON CONFLICT (room) DO UPDATE SET seen = excluded.seen WHERE marks.seen < excluded.seen`), [last]);

  const typedAt = useRef(0);
  function type() {
    if (Date.now() - typedAt.current > 2000) {
      typedAt.current = Date.now();
      client.insert('team.typing', { room }).catch(() => undefined); // typing indicators are optional
    }
  }
  const invite = (user?: Person) => (user ? members.insert({ room, user_id: user.id }) : alert('Unknown user name'));
  const send = (photo: File) =>
    client.queryWithFiles(`INSERT INTO team.messages (room, photo) VALUES ($1, FILE('photo'))`, { photo }, [room]);

  return <main>
    <header>
      <h2>{name}</h2>
      {members.rows.map((member) => <button key={member.$key} disabled={owner !== me || member.user_id === me}
        onClick={() => members.remove(member)}>{nameOf(member.user_id)}</button>)}
      {owner === me && <Field label="Invite" on={(guest) => invite(people.find((person) => person.name === guest))} />}
    </header>
    <section><ol>
      {messages.rows.map(({ $key, $pending, id, sender, sent_at, body, photo }) =>
        <li key={$key} className={sender === me ? 'mine' : ''} aria-busy={$pending}>
          <b>{nameOf(sender)}</b>{photo && <Photo id={id} />}<p>{body}</p>
          <time>{sent_at.toLocaleTimeString([], { timeStyle: 'short' })}</time>
        </li>)}
      {typing.filter(({ sender, draft }) => sender !== me && !(draft && last?.body?.startsWith(draft))).map((sign) =>
        <li key={sign.$key} className="typing"><b>{nameOf(sign.sender)}</b><p>{sign.draft}</p></li>)}
    </ol></section>
    <footer>
      <label>Photo<input type="file" accept="image/*" value="" onChange={(e) => send(e.target.files![0]!)} /></label>
      <Field label="Message, or ask @assistant …" on={(body) => messages.insert({ room, body })} onInput={type} />
    </footer>
  </main>;
}

function Chat({ me }: { me: string }) {
  const people = useLiveQuery<Person>('team.people');
  const rooms = useLiveQuery<Room>('team.rooms', { orderBy: 'name' }).rows;
  const [chosen, choose] = useState<string>();
  const open = rooms.find(({ id }) => id === chosen);
  const myself = people.rows.find(({ id }) => id === me);
  const createRoom = (name: string) => client.transaction(async (tx) => {
    const [{ id }] = await tx.sql<Room>`INSERT INTO team.rooms (name) VALUES (${name}) RETURNING id`;
    await tx.insert('team.members', { room: id, user_id: me });
    return id;
  }).then(choose);

  if (!myself) {
    return people.status === 'live' && <Field label="Your name" on={(name) => people.insert({ id: me, name })} />;
  }
  return <>
    <nav>
      <h1>{myself.name}<button onClick={() => client.logout()}>Log out</button></h1>
      {rooms.map(({ id, name }) => <button key={id} aria-current={id === chosen} onClick={() => choose(id)}>
        {name}{id !== chosen && <Unread room={id} />}
      </button>)}
      <Field label="New room" on={createRoom} />
    </nav>
    {open && <Talk key={open.id} room={open} me={me} people={people.rows} />}
  </>;
}

function App() {
  const user = useSyncExternalStore(client.onUser, client.currentUser);
  return user ? <KalamProvider client={client}><Chat me={user.id} /></KalamProvider> : <Login />;
}
createRoot(document.querySelector('#app')!).render(<App />);
