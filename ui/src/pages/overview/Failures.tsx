// Lists the most recent failed requests with their error messages.
import { href } from '../../app/route.js';
import { useSql } from '../../data/load.js';
import { States } from '../../parts/States.js';
import { Ago } from '../../parts/Time.js';

interface Failure {
  request_id: string;
  ended_at: Date;
  error: string;
  sql: string | null;
  path: string;
}

export function Failures() {
  const failures = useSql<Failure>(
    `SELECT request_id, ended_at, error, sql, path FROM system.requests WHERE status >= 400
     ORDER BY ended_at DESC LIMIT 8`,
    [],
    { live: true },
  );
  return (
    <section>
      <h2>Failed requests</h2>
      <States of={failures} empty={<p class="quiet">No failed requests since the server started.</p>}>
        {(all) => (
          <ul class="runs">
            {all.map(({ request_id: id, ended_at: at, error, sql, path }) => (
              <li key={id}>
                <a href={href('requests', id)} title={sql ?? path}>
                  {error}
                </a>
                <span class="quiet">
                  <Ago at={at} />
                </span>
              </li>
            ))}
          </ul>
        )}
      </States>
    </section>
  );
}
