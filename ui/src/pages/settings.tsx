// The settings page. It lists the server's configuration, with changed settings first. The configuration is read-only
// because it comes from a file; only the browser's preferences and the user's password can be changed here.
import { useState } from 'preact/hooks';
import { href, route } from '../app/route.js';
import { localTime, theme, type Theme } from '../app/settings.js';
import { useSql } from '../data/load.js';
import { counted } from '../data/format.js';
import { Page } from '../frame/Page.js';
import { openPassword } from '../frame/Password.js';
import { CodeBlock } from '../parts/Action.js';
import { Button, Choice } from '../parts/controls.js';
import { States } from '../parts/States.js';
import { Properties, Filter, Panel, Table } from '../parts/Table.js';

interface Setting {
  name: string;
  value: string;
  default_value: string;
  /** Name of the environment variable for this setting. */
  variable: string | null;
  description: string;
  category: string;
}

const themes: Record<Theme, string> = { system: 'System', light: 'Light', dark: 'Dark' };
const zones = { utc: 'UTC', here: 'Local' };

const isChanged = ({ value, default_value: initial }: Setting) => value !== initial;

/** Formats a setting as it is written in the TOML configuration file. */
function toToml({ name, value }: Setting): string {
  const [section, key] = name.split('.');
  const plain = /^(true|false|-?\d+(\.\d+)?|\[.*\])$/.test(value);
  return `[${section}]\n${key} = ${plain ? value : JSON.stringify(value)}`;
}

function Preferences() {
  return (
    <section class="yours" aria-label="Preferences">
      <span>
        Theme <Choice label="Theme" value={theme.value} set={(to) => (theme.value = to)} of={themes} />
      </span>
      <span>
        Time zone{' '}
        <Choice
          label="Time zone"
          of={zones}
          value={localTime.value ? 'here' : 'utc'}
          set={(to) => (localTime.value = to === 'here')}
        />
      </span>
      <Button icon="edit" onClick={openPassword}>
        Change password
      </Button>
    </section>
  );
}

function Detail({ setting }: { setting: Setting }) {
  const { name, value, default_value: initial, variable, description } = setting;
  return (
    <Panel title={name} back={href('settings')}>
      <p>{description}</p>
      <Properties
        of={{
          Value: <code>{value || 'empty'}</code>,
          Default: <code>{initial || 'empty'}</code>,
          Variable: variable && <code>{variable}</code>,
        }}
      />
      <section>
        <h2>How to change</h2>
        <p class="quiet">Edit the configuration file{variable && ' or set the variable'}, then restart the server.</p>
        <CodeBlock text={toToml(setting)} label="Configuration" />
      </section>
    </Panel>
  );
}

export default function Settings() {
  const settings = useSql<Setting>('SELECT * FROM system.settings ORDER BY value = default_value, name');
  const [typed, setTyped] = useState('');
  const words = typed.toLowerCase();
  const matches = ({ name, description }: Setting) => `${name} ${description}`.toLowerCase().includes(words);
  const [open] = route.value.rest;
  const chosen = settings.value?.find(({ name }) => name === open);

  return (
    <Page
      title="Settings"
      tools={
        <>
          <Filter label="Filter settings" value={typed} set={setTyped} />
          <Preferences />
        </>
      }
    >
      <States of={settings}>
        {(all) => {
          const changed = counted(all.filter(isChanged).length, 'setting');
          return (
            <Table
              label="Server settings"
              rows={all.filter(matches)}
              keyOf={({ name }) => name}
              open={open}
              hrefOf={({ name }) => href('settings', name)}
              group={(one) => (isChanged(one) ? `Changed: ${changed}` : one.category)}
              columns={[
                { title: 'Setting', show: ({ name }) => <code>{name}</code>, sort: ({ name }) => name },
                {
                  title: 'Value',
                  show: (one) => (
                    <code class={isChanged(one) ? undefined : 'quiet'} title={one.value}>
                      {one.value}
                    </code>
                  ),
                },
                {
                  title: 'Description',
                  wide: true,
                  spare: true,
                  show: ({ description }) => (
                    <span class="quiet" title={description}>
                      {description}
                    </span>
                  ),
                },
              ]}
            />
          );
        }}
      </States>
      {chosen && <Detail setting={chosen} />}
    </Page>
  );
}
