// The help dialog, opened with `?`, which lists the active keyboard shortcuts.
import { signal } from '@preact/signals';
import { keyGroups } from '../app/keys.js';
import { Keys } from '../parts/controls.js';
import { Dialog } from '../parts/Dialog.js';

const open = signal(false);
export const showHelp = () => void (open.value = true);

export function Help() {
  if (!open.value) {
    return null;
  }
  return (
    <Dialog title="Keyboard shortcuts" wide close={() => (open.value = false)}>
      <div class="help">
        {keyGroups.value
          .filter(({ keys }) => keys.length > 0)
          .map(({ title, keys }) => (
            <section key={title}>
              <h2>{title}</h2>
              <dl>
                {keys.map((key) => (
                  <div key={key.keys}>
                    <dt>{key.label}</dt>
                    <dd>
                      <span class="said">{key.keys}</span>
                      <Keys of={key.keys} />
                    </dd>
                  </div>
                ))}
              </dl>
            </section>
          ))}
      </div>
    </Dialog>
  );
}
