// Components for react.test.ts, which renders them both in a browser and on the server.
import { createClient, type Client, type Preloaded } from '@kalamdb/client';
import { KalamProvider, useLiveQuery } from '@kalamdb/react';
import { usePendingChanges } from '@kalamdb/react/agents';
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
