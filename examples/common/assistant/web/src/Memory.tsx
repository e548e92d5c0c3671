// The facts that the worker adds to prompts. The list is a live query, and the search calls the backend.
import { useLiveQuery } from '@kalamdb/react';
import { Brain, Trash2 } from 'lucide-react';
import { useEffect, useState } from 'react';
import { backend, showInForm } from './client';
import type { AppMemories } from './kalam';
import { MEMORIES } from './queries';
import { Alert, Form, useAction } from './ui';

export function Memory() {
  const memories = useLiveQuery(MEMORIES);
  const [query, setQuery] = useState('');
  const found = useSearch(query.trim());
  const { run, error } = useAction();
  const shown = found.rows?.flatMap(({ id }) => memories.rows.filter((row) => row.id === id)) ?? memories.rows;

  return (
    <div className="page">
      <h1>Memory</h1>
      <p className="muted">
        The assistant uses these facts in all of your conversations. A forgotten fact stays recoverable for 7 days.
      </p>
      <Form
        className="inline"
        button="Remember"
        submit={({ body }) => memories.insert({ body }).then(() => setQuery(''), showInForm)}
      >
        <input name="body" aria-label="New memory" placeholder="I am a vegetarian" required maxLength={1000} />
      </Form>
      <section className="card">
        <input
          type="search"
          aria-label="Search memories"
          placeholder="Search memories"
          value={query}
          onChange={(event) => setQuery(event.target.value)}
        />
        <Alert error={error ?? found.error ?? memories.error} />
        {shown.map((memory) => (
          <p className="memory" key={memory.$key}>
            {memory.body}
            <button className="icon" aria-label="Forget" onClick={() => run(() => memories.remove(memory))}>
              <Trash2 />
            </button>
          </p>
        ))}
        {shown.length === 0 && memories.status === 'live' && (
          <p className="empty muted">
            <Brain />
            {query ? 'No memory contains these words.' : 'Nothing to remember yet. Add a fact above.'}
          </p>
        )}
      </section>
    </div>
  );
}

/** Searches after a pause in typing. There are no `rows` if the query is empty. */
function useSearch(query: string) {
  const [result, setResult] = useState<{ rows?: AppMemories[]; error?: Error }>({});
  useEffect(() => {
    if (!query) {
      return setResult({});
    }
    let isCurrent = true;
    const timer = setTimeout(() => {
      backend<AppMemories[]>(`/api/memories?q=${encodeURIComponent(query)}`).then(
        (rows) => isCurrent && setResult({ rows }),
        (error) => isCurrent && setResult({ error }),
      );
    }, 250);
    return () => {
      isCurrent = false;
      clearTimeout(timer);
    };
  }, [query]);
  return result;
}
