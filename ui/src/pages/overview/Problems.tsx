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
  schedules: 'Open scheduled jobs',
};

/** The pages for types of problems, which take precedence over the page that the server names. */
const pages: Record<string, string> = {
  cron_failed: 'schedules',
  keyring_failed: 'storage',
  old_master_key: 'storage',
};

function Link({ to: { problem, page, look_at: sql } }: { to: Problem }) {
  const path = pages[problem] ?? page;
  return (
    <a class="button" href={`#/${path}`} title={sql}>
      {linkLabels[path.split('/')[0]!] ?? 'Open'}
    </a>
  );
}

export function Problems({ of: problems }: { of: readonly Problem[] }) {
  return (
    <ul class="problems" aria-label="Problems">
      {problems.map((one) => (
        <li key={one.message} data-severity={one.severity}>
          <Icon name="warning" />
          <div>
            <p>
              <strong>{one.message}</strong>
              {one.since && (
                <span class="quiet">
                  {' '}
                  for <Since at={one.since} />
                </span>
              )}
            </p>
            <p class="quiet">{one.what_to_do}</p>
          </div>
          <Link to={one} />
        </li>
      ))}
    </ul>
  );
}
