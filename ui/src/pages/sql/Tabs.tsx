// The tab bar of the SQL editor. A double-click renames a tab, and a middle-click closes it.
import { useState } from 'preact/hooks';
import { Button } from '../../parts/controls.js';
import * as studio from './studio.js';

function Name({ tab, done }: { tab: studio.Tab; done: () => void }) {
  const end = (event: Event) => {
    const name = (event.currentTarget as HTMLInputElement).value.trim();
    studio.change({ name: name || tab.name }, tab.id);
    done();
  };
  return (
    <input
      autofocus
      aria-label="Query name"
      value={tab.name}
      onBlur={end}
      size={Math.max(6, tab.name.length)}
      onFocus={(event) => event.currentTarget.select()}
      onKeyDown={(event) => event.key === 'Enter' && end(event)}
    />
  );
}

export function Tabs() {
  const [renamed, setRenamed] = useState('');
  const { id: shown } = studio.current.value;
  const all = studio.tabs.value;

  function press(event: KeyboardEvent): void {
    const step = { ArrowRight: 1, ArrowLeft: -1 }[event.key];
    if (step) {
      const at = all.findIndex(({ id }) => id === shown);
      const next = all[(at + step + all.length) % all.length]!;
      studio.currentId.value = next.id;
      document.getElementById(`tab-${next.id}`)?.focus();
    } else if (event.key === 'Delete') {
      studio.close(shown);
    } else if (event.key === 'F2') {
      setRenamed(shown);
    }
  }

  return (
    <div class="tabs">
      <div role="tablist" aria-label="Queries" onKeyDown={press}>
        {all.map((tab) =>
          tab.id === renamed ? (
            <Name key={tab.id} tab={tab} done={() => setRenamed('')} />
          ) : (
            <button
              key={tab.id}
              id={`tab-${tab.id}`}
              type="button"
              role="tab"
              aria-selected={tab.id === shown}
              tabIndex={tab.id === shown ? 0 : -1}
              title="Double-click to rename, middle-click to close"
              onClick={() => (studio.currentId.value = tab.id)}
              onDblClick={() => setRenamed(tab.id)}
              onAuxClick={() => studio.close(tab.id)}
            >
              {studio.results.value[tab.id]?.following && <i class="dot" />}
              {tab.name}
            </button>
          ),
        )}
      </div>
      {all.length > 1 && (
        <Button bare icon="close" onClick={() => studio.close(shown)}>
          Close query
        </Button>
      )}
      <Button bare icon="plus" onClick={() => studio.open()}>
        New query
      </Button>
    </div>
  );
}
