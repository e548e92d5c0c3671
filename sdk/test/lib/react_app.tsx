// Components for react.test.ts, which renders them both in a browser and on the server.
import { createClient, type Client, type Preloaded } from '@kalamdb/client';
import { kTable } from '@kalamdb/orm';
import { KalamProvider, LiveQueries, LiveQuery, useLiveQuery, useMutationActions } from '@kalamdb/react';
import { usePendingChanges } from '@kalamdb/react/agents';
import { desc, gt } from 'drizzle-orm';
import { customType, integer } from 'drizzle-orm/pg-core';
import { memo, StrictMode, Suspense, useState, type ReactNode } from 'react';
import { createRoot, hydrateRoot, type Root } from 'react-dom/client';

interface Note {
  id: number;
  body: string;
}
/** Number of times that rows and lists have been rendered. */
const counts = { rows: 0, lists: 0 };

const Row = memo(({ row }: { row: Note & { $pending: boolean } }) => {
  counts.rows++;
  return <li className={row.$pending ? 'pending' : ''}>{row.body}</li>;
});

const SELECT = 'SELECT id, body FROM app.notes ORDER BY id';

interface ListProps {
  sql?: string | null;
  suspense?: boolean;
  initial?: Preloaded;
}

function List({ sql = SELECT, suspense, initial }: ListProps) {
  counts.lists++;
  const { rows, status, error, insert } = useLiveQuery<Note>(sql, [], { suspense, initial });
  return (
    <>
      <p>
        {status}
        {error && ` ${error.code}`}
      </p>
      <ul>
        {rows.map((row) => (
          <Row key={row.$key} row={row} />
        ))}
      </ul>
      <button onClick={() => void insert({ id: rows.length + 1, body: 'written here' })}>Write</button>
    </>
  );
}

function Older() {
  const { rows, state, update } = useLiveQuery({ query: SELECT });
  const actions = useMutationActions();
  return (
    <>
      <p>
        {state.status} {String(state.loading)} {state.error?.message}
      </p>
      <ul>
        {rows.map((row) => (
          <li key={row.id!.asString()}>{row.body!.asString()}</li>
        ))}
      </ul>
      <button onClick={() => void update('app.notes', 1, { body: 'changed' })}>Update</button>
      <button onClick={() => void actions.remove('app.notes', 2)}>Remove</button>
      <LiveQuery query="SELECT count(*) AS n FROM app.notes">{({ rows: [row] }) => <b>{row?.n?.asInt()}</b>}</LiveQuery>
    </>
  );
}

const notes = kTable('app.notes', {
  key: integer('id').primaryKey(),
  text: customType<{ data: string; driverData: string }>({
    dataType: () => 'text',
    fromDriver: (value) => value.toUpperCase(),
    toDriver: (value) => value.toLowerCase(),
  })('body'),
});

const Typed = () => (
  <LiveQueries queries={{ late: { table: notes, where: (t) => gt(t.key, 1), orderBy: (t) => desc(t.key) } }}>
    {({ late, state, insert }) => (
      <>
        <p>{state.connected ? 'live' : 'loading'}</p>
        <ul>
          {late.rows.map((row) => (
            <li key={row.key}>
              {row.key} {row.text}
            </li>
          ))}
        </ul>
        <button onClick={() => void insert(notes).values({ key: 4, text: 'Four' })}>Insert</button>
      </>
    )}
  </LiveQueries>
);

/** Lists an agent's pending changes. The poll interval is an hour, so only a change of the rows triggers a refresh. */
function Review() {
  const { rows } = useLiveQuery<Note>('SELECT id, body FROM app.own');
  const { pending, status, agents } = usePendingChanges({ refreshOn: rows, everyMs: 3_600_000 });
  return (
    <>
      <p>
        {status}: {rows.length} rows, {pending.length} agents
      </p>
      {pending.map(({ tokenId: token, tokenName, changes }) => (
        <button key={token} onClick={() => void agents.undoAll({ token })}>
          Undo {changes} by {tokenName}
        </button>
      ))}
    </>
  );
}

function Toggle({ children }: { children: ReactNode }) {
  const [isOn, turn] = useState(true);
  return (
    <>
      <button id="toggle" onClick={() => turn(!isOn)}>
        Toggle
      </button>
      {isOn && children}
    </>
  );
}

export const App = ({ client, children }: { client: Client; children: ReactNode }) => (
  <StrictMode>
    <KalamProvider client={client}>
      <Toggle>{children}</Toggle>
    </KalamProvider>
  </StrictMode>
);

const scenes = {
  list: () => <List />,
  idle: () => <List sql={null} />,
  missing: () => <List sql="SELECT * FROM app.nowhere" />,
  suspense: () => (
    <Suspense fallback={<i>wait</i>}>
      <List suspense />
    </Suspense>
  ),
  older: () => <Older />,
  drizzle: () => <Typed />,
  review: () => <Review />,
  hydrated: (initial?: Preloaded) => <List initial={initial} />,
};
export type Scene = keyof typeof scenes;
export const sceneOf = (name: Scene, initial?: Preloaded) => scenes[name](initial);

function show(url: string, token: string, name: Scene, initial?: Preloaded): void {
  const client = createClient({ url, auth: { type: 'jwt', token } });
  const app = <App client={client}>{sceneOf(name, initial)}</App>;
  const element = document.getElementById('root')!;
  let root: Root;
  if (initial) {
    root = hydrateRoot(element, app, { onRecoverableError: (error) => console.error(String(error)) });
  } else {
    root = createRoot(element);
    root.render(app);
  }
  Object.assign(window, { unmount: () => root.unmount() });
}

if (typeof window !== 'undefined') {
  Object.assign(window, { show, counts });
}
