// The layout that every page uses: a header with the title, actions and Live switch, followed by the content.
import { signal } from '@preact/signals';
import type { ComponentChildren } from 'preact';
import { useMemo } from 'preact/hooks';
import { useKeys } from '../app/keys.js';
import { refreshes } from '../app/server.js';
import { live, reloads } from '../data/load.js';
import { Button, Keys, Switch } from '../parts/controls.js';
import { Icon } from '../parts/Icon.js';
import { Ago } from '../parts/Time.js';
import { openPalette } from './Palette.js';

/** Whether the sidebar is open. Below a width of 700 px, the sidebar is a drawer. */
export const drawer = signal(false);

/** Shows how long ago the data was loaded, while the Live switch is off. */
function Age() {
  const at = useMemo(() => new Date(), [reloads.value, refreshes.value]);
  return (
    <span class="age quiet num">
      updated <Ago at={at} />
    </span>
  );
}

export function Page({
  title,
  actions,
  tools,
  follows,
  fill,
  children,
}: {
  title: ComponentChildren;
  /** Buttons in the header, with the primary one last. */
  actions?: ComponentChildren;
  /** Contents of the toolbar above the list, such as filters and grouping controls. */
  tools?: ComponentChildren;
  /** Shows the Live switch, which controls polling of the data that is loaded with the `live` option. */
  follows?: boolean;
  /** If true, the content fills the page and handles its own scrolling. */
  fill?: boolean;
  children: ComponentChildren;
}) {
  useKeys('Page', [
    { keys: 'r', label: 'Refresh', run: () => reloads.value++ },
    ...(follows ? [{ keys: '.', label: 'Toggle Live', run: () => (live.value = !live.value) }] : []),
  ]);
  return (
    <main class={fill ? 'page fill' : 'page'}>
      <header class="top">
        <Button class="drawer" bare icon="menu" onClick={() => (drawer.value = true)}>
          Pages
        </Button>
        <h1>{title}</h1>
        <span class="grow" />
        <button type="button" class="find" onClick={openPalette}>
          <Icon name="find" />
          <span>Go to…</span>
          <Keys of="Ctrl+K" />
        </button>
        {actions}
        {follows && !live.value && <Age />}
        {follows && (
          <Switch on={live.value} set={(on) => (live.value = on)} title="Refresh automatically (.)">
            Live
          </Switch>
        )}
      </header>
      {tools && <div class="toolbar">{tools}</div>}
      {fill ? (
        children
      ) : (
        <div class="sheet" role="region" aria-label="Content" tabIndex={0}>
          {children}
        </div>
      )}
    </main>
  );
}
