// Lists the server's problems, each with advice and a link to the related page.
import type { Problem } from '../../data/problems.js';
import { Icon } from '../../parts/Icon.js';
import { Since } from '../../parts/Time.js';

/** Link labels, keyed by the first segment of the target route. */
const linkLabels: Record<string, string> = {
  topics: 'Open topic',
  jobs: 'Open job',
  backups: 'Open backups',
  storage: 'Open storage',
  logs: 'Open server log',
  live: 'Open live queries',
  cluster: 'Open cluster',
  connectors: 'Open connector',
};

export function Problems({ of: problems }: { of: readonly Problem[] }) {
  return (
    <ul class="problems" aria-label="Problems">
      {problems.map(({ severity, message, since, what_to_do: advice, page, look_at: sql }) => (
        <li key={message} data-severity={severity}>
          <Icon name="warning" />
          <div>
            <p>
              <strong>{message}</strong>
              {since && (
                <span class="quiet">
                  {' '}
                  for <Since at={since} />
                </span>
              )}
            </p>
            <p class="quiet">{advice}</p>
          </div>
          <a class="button" href={`#/${page}`} title={sql}>
            {linkLabels[page.split('/')[0]!] ?? 'Open'}
          </a>
        </li>
      ))}
    </ul>
  );
}
